package contender

// growStack gives a new goroutine the stack that a request needs, while there is
// nothing on it. Left alone, the runtime doubles it deep inside the call and moves
// every frame, which was a seventh of what a lock cost its client. The argument and
// the result only keep the compiler from leaving the frame out.
//
//go:noinline
func growStack(i uint8) byte {
	if i == 0 {
		return 0 // the frame is there, and need not be cleared
	}
	var frame [8 << 10]byte
	return frame[i]
}
