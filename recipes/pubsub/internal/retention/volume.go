package retention

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Passes that are some time apart cannot bound a topic's size, so publishers also make one for each 1/volumeShare of the
// byte limit that they publish. volumeMin keeps a tiny limit from causing a pass for each message.
const (
	volumeShare = 4
	volumeMin   = 64 << 10
)

// byVolume is the time that a pass by volume must be apart from the previous one. Such a pass also starts over if it is
// overtaken: it has then deleted nothing, and its publisher would go on writing.
const byVolume time.Duration = 0

// passVolume returns the bytes between two passes by volume. It is zero without a byte limit, and for a limit from before
// 0.5.0, whose consumers may rely on the time between passes.
func passVolume(s store.Settings) int64 {
	if s.Retention.Bytes <= 0 || !s.Overhead {
		return 0
	}
	return max(s.Retention.Bytes/volumeShare, volumeMin)
}

// firstVolume returns where a client starts to count. That is random, so that many or short-lived publishers together
// make as many passes as a single one.
func firstVolume(s store.Settings) int64 { return rand.N(max(passVolume(s), 1)) }

// beginByVolume counts published bytes, and takes running if they make a pass due. The caller must then call background.
// It waits for the previous pass as Wait does, so publishers cannot write faster than passes delete.
func (tr *Trimmer) beginByVolume(ctx context.Context, sc *schedule, bytes int64) bool {
	due := passVolume(tr.handle.Settings())
	if due == 0 {
		return false
	}
	volume := sc.volume.Add(bytes)
	if volume < due {
		return false
	}
	select {
	case sc.running <- struct{}{}:
	case <-time.After(tr.handle.Client.RequestTimeout()):
		return false
	case <-ctx.Done():
		return false
	}
	volume = sc.volume.Load()
	if volume < due { // another publisher has made the pass
		<-sc.running
		return false
	}
	sc.volume.Add(volume%due - volume)
	return true
}
