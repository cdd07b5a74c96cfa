package main

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

const (
	// quotaKeyBytes is what Latchkey's quota charges for a key, beyond its name and value.
	quotaKeyBytes = 256
	spacePeriod   = time.Second
	spaceSample   = 100 // keys whose mean size stands for all of a prefix
)

// peakSpace is the most that the keys with a prefix have taken.
type peakSpace struct {
	name   string
	prefix string // below the queue's
	keys   int64
	bytes  int64
}

// spaceMeter samples the keys that replaces and removals leave behind.
type spaceMeter struct {
	client *client.Client
	peaks  []*peakSpace
}

func newSpaceMeter(c *client.Client) *spaceMeter {
	return &spaceMeter{client: c, peaks: []*peakSpace{
		{name: "fences", prefix: layout.QueueProducers + "unique/"},
		{name: "cancel signals", prefix: layout.QueueManage + "x/"},
	}}
}

// run samples until ctx ends.
func (m *spaceMeter) run(ctx context.Context) error {
	for wait(ctx, spacePeriod) == nil {
		for _, peak := range m.peaks {
			if err := peak.sample(context.WithoutCancel(ctx), m.client); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *peakSpace) sample(ctx context.Context, c *client.Client) error {
	got, err := c.Get(ctx, layout.QueuePrefix(keyedQueueName)+p.prefix, client.Prefix(), client.Limit(spaceSample))
	if err != nil || got.Count <= p.keys {
		return err
	}
	var sampled int64
	for _, kv := range got.KVs {
		sampled += int64(len(kv.Key) + len(kv.Value) + quotaKeyBytes)
	}
	p.keys = got.Count
	p.bytes = got.Count * sampled / int64(len(got.KVs))
	return nil
}

// noteSpace notes the figures of a meter that has ended.
func (s *scaleRun) noteSpace(m *spaceMeter) {
	for _, peak := range m.peaks {
		s.note("most "+peak.name, "keys", float64(peak.keys))
		s.note("  quota of the "+peak.name, "MB", float64(peak.bytes)/mib)
	}
}
