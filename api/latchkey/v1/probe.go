package latchkeyv1

// Probe is the metadata key on the MemberList and Status calls that a client makes on its own, to check its cluster.
// Servers need not know it; interceptors can use it to tell those calls from the program's.
const Probe = "latchkey-probe"
