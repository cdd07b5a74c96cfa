// index.d.ts documents these.
export { Agent } from "./agent.js";
export {
  Dead, Discard, Duplicate, Full, Gap, Held, LatchkeyError, Lost, NotFound, Pending, Refused, Retry, Unavailable, Uncertain,
} from "./errors.js";
