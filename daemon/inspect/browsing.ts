// [WHY-31] The header with which the node's own web page marks its requests. A person who looks around is not a user
// whom the node serves or fails, so those requests change no status. The header grants nothing, and a caller who sends
// it hides only its own reads.

export const BROWSING_HEADER = 'synod-browsing';
