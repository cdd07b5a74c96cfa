// index.d.ts documents these.
export { Agent } from "./agent.js";
export { Discard, Full, Gap, Held, LatchkeyError, Lost, Refused, Retry, Unavailable, Uncertain } from "./errors.js";
