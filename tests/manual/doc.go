// Package manual compiles and runs the Go code of the README and the guides. Its tests need the tag integration, and
// have a subtest for each page.
//
// A block of Go is one of these:
//
//   - A program starts with "package main". If the next block is of the language "text", the program runs and must
//     print that text. A last line "^C" stands for an interrupt, after which the program must exit with 0. The programs
//     of a page run in order, on one member.
//   - A test file starts with another package clause. Its tests must pass.
//   - Any other block is a snippet. One that starts with "func" or "type" has declarations, and the others are the body
//     of a function that returns an error. The snippets of PAGE.md are compiled at the end of testdata/PAGE.go, which
//     has their imports and the names that they assume.
package manual
