// The compiler refuses a field of an answer that its schema lacks. If it stops doing so, this file does not compile.

import t from 'tap';
import { jsonReply, type RouteResult } from '../../../daemon/http/exchange.ts';
import { withOnlyFieldsOf } from '../../../daemon/inspect/answer-fields.ts';

interface Answer {
  readonly members: readonly { readonly name: string; readonly votes?: number }[];
  readonly free: unknown;
}

const listed = { members: [{ name: 'a', votes: 1 }], free: { anything: true } };
const unlisted = { members: [{ name: 'a', secret: 1 }], free: null };

t.test('an unlisted field is refused at any depth, and the check changes no value', async (t) => {
  const serve = (reply: RouteResult<Answer>) => reply;
  serve(jsonReply(200, listed));
  // @ts-expect-error `.members.secret` is not listed
  serve(jsonReply(200, unlisted));
  // @ts-expect-error `.more` is not listed
  serve(Promise.resolve(jsonReply(200, { ...listed, more: 1 })));

  t.equal(withOnlyFieldsOf<Answer>()(listed), listed);
  // @ts-expect-error `.members.secret` is not listed
  withOnlyFieldsOf<Answer>()(unlisted);
});
