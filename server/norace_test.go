//go:build !race

package server

// manyLeases is how many leases end together.
const manyLeases = 100_000

// Race says whether the race detector is on.
const Race = false
