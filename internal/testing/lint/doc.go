// Package lint checks, as tests, the project's rules that golangci-lint cannot:
//
//   - imports.go: what each package may import. A package that the table does not name fails, so that a new package is
//     always a decision.
//   - layers_test.go: the directions that no row of that table may reverse.
//   - style_test.go: the length of files, and no sleeping, polling or skipping in tests.
//   - manual_test.go, snippets_test.go, settings_test.go: the links, test names, commands, Go snippets and settings of
//     the manual.
//
// Nothing imports it.
package lint
