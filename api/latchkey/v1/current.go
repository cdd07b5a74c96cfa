package latchkeyv1

// Current is the metadata key with which a Snapshot call asks for every write that was acknowledged before the call. The
// member that serves the call fails it unless a quorum confirms that, and no CORRUPT alarm puts its data in doubt.
const Current = "latchkey-current"
