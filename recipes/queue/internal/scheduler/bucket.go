package scheduler

import "math"

// Rate is a limit on starts. The zero value is no limit.
type Rate struct {
	PerSecond float64
	Burst     int
}

// MillisFor returns how many milliseconds the rate takes to yield so many tokens.
func (r Rate) MillisFor(tokens float64) float64 { return tokens * 1000 / r.PerSecond }

// Bucket is a token bucket. Its times are milliseconds on a monotonic clock of its owner. It is not safe for concurrent use.
type Bucket struct {
	rate   Rate
	tokens float64
	at     float64 // the time of the last refill
}

// NewBucket returns a bucket that is full at time zero.
func NewBucket(r Rate) Bucket { return Bucket{rate: r, tokens: float64(r.Burst)} }

// Rate returns the bucket's rate.
func (b *Bucket) Rate() Rate { return b.rate }

// Tokens returns the tokens in the bucket, without refilling it.
func (b *Bucket) Tokens() float64 { return b.tokens }

// Take removes tokens.
func (b *Bucket) Take(tokens float64) { b.tokens -= tokens }

// Refill adds the tokens that the rate has yielded since the last refill, up to the burst.
func (b *Bucket) Refill(now float64) {
	b.tokens = min(float64(b.rate.Burst), b.tokens+b.over(now-b.at))
	b.at = now
}

func (b *Bucket) limited() bool { return b.rate.PerSecond > 0 }

func (b *Bucket) empty() bool { return b.limited() && b.tokens < 1 }

// over returns the starts that the rate allows in a period.
func (b *Bucket) over(ms float64) float64 { return ms * b.rate.PerSecond / 1000 }

func (b *Bucket) wake(a *alarm) {
	if b.empty() {
		a.in(int64(math.Ceil(min(math.MaxInt32, b.rate.MillisFor(1-b.tokens)))))
	}
}
