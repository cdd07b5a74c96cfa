package checkpoint

import "sync"

// arenaChunkBytes is the size of an arena's chunks. A value that does not fit has memory of its own.
const arenaChunkBytes = 256 << 10

type chunk [arenaChunkBytes]byte

// arena lends memory until its reset. Under load each save needs some megabytes at once, and new memory of that size is
// pages that the kernel has to find and to clear; what is not needed again is left to the garbage collector.
type arena struct {
	spare sync.Pool // of *chunk
	lent  []*chunk
	rest  []byte // of the last chunk: what is not lent
}

// space returns n bytes of capacity and no length.
func (a *arena) space(n int) []byte {
	if n > arenaChunkBytes {
		return make([]byte, 0, n)
	}
	if n > len(a.rest) {
		c, ok := a.spare.Get().(*chunk)
		if !ok {
			c = new(chunk)
		}
		a.lent, a.rest = append(a.lent, c), c[:]
	}
	space := a.rest[0:0:n]
	a.rest = a.rest[n:]
	return space
}

// reset takes back all that was lent.
func (a *arena) reset() {
	for _, c := range a.lent {
		a.spare.Put(c)
	}
	a.lent, a.rest = nil, nil
}
