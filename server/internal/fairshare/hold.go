package fairshare

import "context"

// Hold is an amount of one kind that an account holds. It has one owner at a time. The zero value is nothing, and can only be
// released, or absorbed by another.
type Hold struct {
	share  *share
	amount int64
}

// Hold returns an empty hold.
func (a *Account) Hold(k Kind) Hold { return Hold{share: &a.shares[k]} }

// Amount returns what is held.
func (h *Hold) Amount() int64 { return h.amount }

// Kind returns what it is held for.
func (h *Hold) Kind() Kind { return h.share.part.kind }

// Account returns the account that holds it.
func (h *Hold) Account() *Account { return h.share.account }

// Take adds n in the account's turn. It fails with ErrNoRoom or with the error of ctx. It is not for Streams.
func (h *Hold) Take(ctx context.Context, n int64) error {
	err := h.share.take(ctx, n)
	if err == nil {
		h.amount += n
	}
	return err
}

// TryTake adds n if Take would not wait.
func (h *Hold) TryTake(n int64) bool {
	r := h.share.part.resource
	r.mu.Lock()
	defer r.mu.Unlock()
	if !h.share.tryTakeLocked(n) {
		return false
	}
	h.amount += n
	return true
}

// Grow adds n if the rule allows it, ahead of any waiters. It is for what lasts, and for a call that has had its turn.
func (h *Hold) Grow(n int64) bool {
	r := h.share.part.resource
	r.mu.Lock()
	defer r.mu.Unlock()
	if fits, _ := h.share.fitsLocked(n); !fits {
		return false
	}
	h.share.addLocked(n)
	h.amount += n
	return true
}

// GrowBeside is Grow for a kind that is mostly counted outside the pool: outside returns what the account has there, and
// the total. It is called with the pool's lock held, and must not block. An amount that is counted outside before its hold
// is released is therefore never missed.
func (h *Hold) GrowBeside(n int64, outside func() (own, all int64)) bool {
	s := h.share
	r := s.part.resource
	r.mu.Lock()
	defer r.mu.Unlock()
	own, all := outside()
	if _, limit := s.limits(max(all-own, 0) + r.used - s.held); own+s.held+n > limit {
		return false
	}
	s.addLocked(n)
	h.amount += n
	return true
}

// Resize sets the amount, whether or not there is room.
func (h *Hold) Resize(amount int64) {
	if amount == h.amount {
		return
	}
	r := h.share.part.resource
	r.mu.Lock()
	defer r.mu.Unlock()
	h.share.addLocked(amount - h.amount)
	if amount < h.amount && r.waiters > 0 {
		r.serveLocked()
	}
	h.amount = amount
}

// Release returns everything. The hold can be used again.
func (h *Hold) Release() { h.Resize(0) }

// Split moves up to n to a new hold.
func (h *Hold) Split(n int64) Hold {
	n = min(n, h.amount)
	h.amount -= n
	return Hold{share: h.share, amount: n}
}

// Absorb moves all of other to h, whether or not there is room.
func (h *Hold) Absorb(other *Hold) {
	if h.share != other.share {
		h.Resize(h.amount + other.amount)
		other.Release()
		return
	}
	h.amount += other.amount
	other.amount = 0
}
