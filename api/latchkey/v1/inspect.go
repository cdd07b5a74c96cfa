package latchkeyv1

// Inspect is the metadata key with which an operator's serializable read asks for one member's own data, however old. A
// member that has its data but cannot join its cluster serves such a read, and refuses those without the key.
const Inspect = "latchkey-inspect"
