// Package membertest has only tests: those of the recipes' internal packages that need a member. They are together so
// that one test binary links the server.
package membertest
