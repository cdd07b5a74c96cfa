// Package lint checks, as tests, the project's rules that golangci-lint cannot:
//
//   - layers_test.go: indirect dependencies that run against the layers.
//   - style_test.go: no sleeping or polling in tests.
//   - skips_test.go: a test that does not run reports a skip, through package testrun.
//   - manual_test.go, snippets_test.go, settings_test.go: the links, test names, commands, Go snippets and settings of
//     the manual.
//   - packagedocs_test.go: the front page, and the links and terms of the exported packages' documentation.
//
// Nothing imports it.
package lint
