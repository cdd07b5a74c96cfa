//go:build integration

package delivery

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

const (
	quota      = 2 << 20
	fillPrefix = "fill/"
	// maxCut is longer than the TTL of a session.
	maxCut = 14 * time.Second
)

// causeIncident causes one incident, or none. An incident that needs the cluster may fail.
func (r *run) causeIncident(ctx context.Context) {
	i := r.random.between(0, consumers-1)
	switch percent := r.random.between(1, 100); {
	case percent <= 8:
		r.consumers[i].link.Down() // for good, so that the process is killed
		r.replace(i)
	case percent <= 20:
		r.replace(i)
	case percent <= 28:
		r.cutOff(r.consumers[i], r.random.upTo(maxCut))
	case percent <= 40:
		r.compact(ctx)
	case percent <= 43:
		r.cluster.Kill(0)
		bubble.Sleep(r.random.upTo(3 * time.Second))
		r.cluster.Restart(0)
	case percent <= 60 && r.fillsQuota:
		// Producers stop first, then other writes. The reserve is the last to be used up.
		_ = r.fillQuota(ctx, pick[int64](r.random, 0, 0, quota*91/100, quota*96/100, quota+1600<<10, quota+2200<<10))
	case percent > 80 && len(r.cluster.Endpoints()) > 1:
		r.changeLeader()
	}
}

// changeLeader kills or stops the leader, and starts it again when another member leads.
func (r *run) changeLeader() {
	leader := r.cluster.Leader()
	end := pick(r.random, r.cluster.Kill, r.cluster.Kill, r.cluster.Stop)
	end(leader)
	r.t.Logf("member %d leads after member %d", r.cluster.Leader(), leader)
	r.cluster.Restart(leader)
}

// replace stops a consumer, and starts another one without waiting for it.
func (r *run) replace(i int) {
	r.consumers[i].stop()
	r.startConsumer(i)
}

func (r *run) cutOff(p *process, d time.Duration) {
	restore := p.link.Down()
	r.background.Go(func() {
		bubble.Sleep(d)
		restore()
	})
}

func (r *run) compact(ctx context.Context) {
	root := r.cluster.Client()
	res, err := root.Get(ctx, frozenKey)
	if err != nil {
		return
	}
	revision := res.Revision
	if r.timeline != nil {
		revision = min(revision, r.timeline.reached())
	}
	_ = root.Compact(ctx, revision)
}

// fillQuota adds or removes keys, so that the namespace uses about target bytes if it would use fewer without them.
func (r *run) fillQuota(ctx context.Context, target int64) error {
	const keyCharge, maxValue = 300, 1 << 20
	ctx = client.WithReserve(ctx)
	if _, err := r.admin.Delete(ctx, fillPrefix, client.Prefix()); err != nil {
		return err
	}
	quotas, err := r.cluster.Client().QuotasOf(ctx, namespace)
	if err != nil {
		return err
	}
	for left := target - quotas[0].Used; left > keyCharge; left -= maxValue {
		if _, err := r.admin.Put(ctx, fmt.Sprint(fillPrefix, left), make([]byte, min(left, maxValue)-keyCharge)); err != nil {
			return err
		}
	}
	return nil
}
