// Package schema has a queue's keys, the encodings of their values, and its transactions as data. It is pure: it has no
// clock, goroutine or connection. docs/internals/keys.md describes the formats.
package schema
