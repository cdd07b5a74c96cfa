package space

import "context"

// PrefixFull reports whether size bytes would fill more than 90 % of a quota over the queue or topic, by a recent measurement.
// It is for data that the caller can omit. If the result is false, the bytes count as written.
func (g *Guard) PrefixFull(ctx context.Context, size int) bool {
	m := g.quotas
	if !m.acquire(ctx) {
		return false
	}
	defer m.release()
	w := &write{size: int64(size)}
	if m.outdated(w.size) {
		m.measure(ctx)
	}
	for _, q := range m.quotas {
		if !m.fits(q, w) {
			return true
		}
	}
	m.written += w.size
	return false
}
