// The site's search, which runs in the browser (MiniSearch). It accepts whole questions, and prefers the guides.
// VitePress sends `processTerm` and `boostDocument` to the browser as text, so they must use nothing outside
// themselves.

/**
 * Returns the stem of a word, so that "rotate" matches "rotation", and "idempotent" matches "idempotency".
 * Returns null for a filler word.
 */
function processTerm(term) {
  const word = term.toLowerCase();
  const isFiller =
    /^(an?|and|are|can|do|does|for|from|how|i|in|is|it|my|of|on|or|our|should|the|to|we|what|which|with|your)$/;
  if (isFiller.test(word)) return null;
  return word
    .replace(/(?<=\w{4}[ae]n)(c(y|ies|es?)|tly)$/, 't')
    .replace(/(?<=\w{3})bilit(y|ies)$/, 'ble')
    .replace(/(?<=\w{3})ie[sd]$/, 'y')
    .replace(/(?<=\w{3})(ings?|ions?|ed|es?|(?<!s)s)$/, '');
}

/** Returns the weight of a section, given its URL. */
function boostDocument(url) {
  if (/\/(manual|how-to)\//.test(url)) return 2;
  const isForContributors = /\/(adr\/|spec\.|wire\.|CONTRIBUTING\.)/.test(url);
  return isForContributors ? 0.4 : 1;
}

/** These pages only list or repeat other pages. */
const UNINDEXED = /^(CHANGELOG|docs\/README)\.md$|index\.md$/;

export const search = {
  provider: 'local',
  options: {
    _render: (source, page, markdown) => (UNINDEXED.test(page.relativePath) ? '' : markdown.render(source, page)),
    miniSearch: {
      options: { processTerm },
      searchOptions: { boostDocument, fuzzy: 0.1, boost: { title: 4, titles: 2, text: 1 } },
    },
  },
};
