// Importing this module moves the process to another date and time zone. An application that reads either then differs from its twin.

/** 400 days, 7 hours and some minutes, so that every field of a date changes. */
const SHIFT_MS = 34_586_012_345;
const realNow = Date.now;

process.env.TZ = new Date().getTimezoneOffset() <= 0 ? 'Pacific/Marquesas' : 'Pacific/Chatham';
Date.now = () => realNow() + SHIFT_MS;
globalThis.Date = new Proxy(Date, {
  apply: () => new Date().toString(),
  construct: (target, args, subclass) => Reflect.construct(target, args.length === 0 ? [Date.now()] : args, subclass),
});
