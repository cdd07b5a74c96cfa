//go:build !integration

package integration

// Enabled reports whether the build tag integration is set.
const Enabled = false
