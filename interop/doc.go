// Package interop is the root of the tests that use Latchkey from the outside. README.md describes its packages and
// modules.
package interop
