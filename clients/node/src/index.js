// index.d.ts documents these.
export { Agent } from "./agent.js";
export {
  Broken, Dead, Discard, Duplicate, Exists, Failed, Full, Gap, Held, LatchkeyError, Limited, Lost, NotFound, Pending, Refused, Retry,
  Snooze, Unavailable, Uncertain,
} from "./errors.js";
