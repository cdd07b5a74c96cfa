package worker

func (a *Attempt) resolved() bool {
	select {
	case <-a.ended:
		return true
	default:
		return false
	}
}

// resolve sets the result of Wait. Only the first call counts. It is called on the loop.
func (a *Attempt) resolve(err error) {
	if a.ended == nil || a.resolved() {
		return
	}
	a.err = err
	close(a.ended)
	if a.cancel != nil {
		a.cancel()
	}
}

// endContext calls cancel, but for a pulled job only when Wait has its result: the caller may wait with the job's own
// context. It is called on the loop.
func (a *Attempt) endContext(cancel func()) {
	if a.ended == nil || a.resolved() {
		cancel()
		return
	}
	a.cancel = cancel
}
