package store

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// PartitionsMax limits the partitions of a topic, because one transaction may write to all.
const PartitionsMax = 60

// Settings is a topic's configuration as it is stored. The optional fields may be absent.
type Settings struct {
	Partitions int       `json:"partitions"`
	Retention  Retention `json:"retention"`
	// Opened has the limits that Open has recorded. Open may raise a limit that equals its record.
	Opened Retention `json:"opened,omitzero"`
	// Changed says that SetRetention has changed the limits. Open then records none that it merely agrees with.
	Changed bool `json:"changed,omitempty"`
	// Overhead says that Retention.Bytes includes [Handle.RecordOverhead].
	Overhead bool `json:"overhead,omitempty"`
}

// Retention converts to pubsub.Retention, which documents it.
type Retention struct {
	Age      time.Duration `json:"age,omitempty"`
	Bytes    int64         `json:"bytes,omitempty"`
	Messages int64         `json:"messages,omitempty"`
	Interest bool          `json:"interest,omitempty"`
}

// Encode returns the value of the settings' key.
func (s Settings) Encode() []byte { return encode(s) }

// ParseSettings is the reverse of Encode.
func ParseSettings(value []byte) (s Settings, _ error) {
	if err := json.Unmarshal(value, &s); err != nil {
		return s, fmt.Errorf("settings: %w", err)
	}
	if s.Partitions < 1 || s.Partitions > PartitionsMax {
		return s, fmt.Errorf("stored settings have %d partitions; must be 1 to %d", s.Partitions, PartitionsMax)
	}
	return s, nil
}

// settingsOf returns the settings in their key. A key that was written again and lacks Opened comes from SetRetention.
func settingsOf(kv client.KV) (Settings, error) {
	s, err := ParseSettings(kv.Value)
	if s.Opened == (Retention{}) && kv.ModRevision != kv.CreateRevision {
		s.Changed = true
	}
	return s, err
}

// NewSettings returns the settings of a topic that Open creates.
func NewSettings(partitions int, r Retention) Settings {
	return Settings{Partitions: partitions, Retention: r, Overhead: true}.AfterOpen(r)
}

// AfterOpen returns the settings that an Open with the given limits leaves.
func (s Settings) AfterOpen(given Retention) Settings {
	openLimit(&s.Retention.Age, &s.Opened.Age, given.Age, s.Changed)
	openLimit(&s.Retention.Bytes, &s.Opened.Bytes, given.Bytes, s.Changed)
	openLimit(&s.Retention.Messages, &s.Opened.Messages, given.Messages, s.Changed)
	return s
}

// openLimit applies one limit of an Open to the stored limit and its record.
func openLimit[L ~int64](stored, opened *L, given L, changed bool) {
	switch {
	case *stored <= 0: // any limit would be a lower one
	case given > *stored && *opened == *stored:
		*stored = given
		*opened = given
	case given == *stored && !changed:
		*opened = given
	}
}

// afterSet returns the settings that SetRetention leaves. An existing byte limit keeps its way of counting, because
// the same or a higher number must not delete messages.
func (s Settings) afterSet(r Retention) Settings {
	s.Overhead = s.Overhead || s.Retention.Bytes <= 0
	s.Changed = s.Changed || r != s.Retention
	s.Retention = r
	return s
}

// OpenRetention stores the result of [Settings.AfterOpen], unless that is stored already.
func (t *Topic) OpenRetention(ctx context.Context, given Retention) error {
	for {
		last := t.handle.latest.Load()
		next := last.settings.AfterOpen(given)
		if next == last.settings {
			return nil
		}
		swapped, err := t.swapSettings(ctx, last.modified, next)
		if err != nil || swapped {
			return err
		}
	}
}

// SetRetention stores other limits.
func (t *Topic) SetRetention(ctx context.Context, r Retention) error {
	ctx, cancel := retry.Bounded(ctx, t.Client)
	defer cancel()
	for {
		last := t.handle.latest.Load()
		swapped, err := t.swapSettings(ctx, last.modified, last.settings.afterSet(r))
		if err != nil || swapped {
			return err
		}
	}
}

// swapSettings replaces the settings that were written at a revision, and updates the handle in any case. It also
// touches the floor, which a trimming pass of every release compares: one that has read the earlier limits cuts nothing.
func (t *Topic) swapSettings(ctx context.Context, modified client.Revision, next Settings) (bool, error) {
	key := t.Keys.Settings
	get := client.OpGet(key)
	res, err := t.Txn().If(client.ModRevision(key).Equal(modified)).
		Then(client.OpPut(key, next.Encode()), client.OpPut(t.Keys.Floor, nil, client.KeepValue()), get).
		Else(get).Commit(client.WithReserve(ctx))
	if err != nil {
		return false, err
	}
	current, err := t.handle.observe(t.Epoch, res.Revision, res.Results[len(res.Results)-1].Get.KVs)
	switch {
	case res.Succeeded:
		return true, nil // a later change does not undo the write
	case err == nil && current != t:
		return false, ErrNoTopic
	}
	return false, err
}
