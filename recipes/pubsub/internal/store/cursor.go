package store

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// errorBytesMax limits the text of an error in a cursor.
const errorBytesMax = 256

// Cursor is the progress of a group in one partition, or of a durable subscription in all of them.
type Cursor struct {
	// All messages up to Revision are handled. The others have ids from From on.
	Revision client.Revision `json:"revision"`
	From     string          `json:"from"`
	// Messages up to After are handled as well. Only Advance changes it.
	After Offset `json:"after"`
	// Acked are the handled messages beyond After, in order.
	Acked []Offset `json:"acked,omitempty"`
	// Gap means that a durable subscription may have missed messages, and has not handled one that reports this.
	Gap bool `json:"gap,omitempty"`
	// Failures counts the failed attempts of unhandled messages, and Crashes the attempts during which their process
	// died. Retries has the times of their next attempts, in Unix milliseconds. The keys are offsets.
	Failures map[string]int   `json:"failures,omitempty"`
	Crashes  map[string]int   `json:"crashes,omitempty"`
	Retries  map[string]int64 `json:"retries,omitempty"`
	// Delays has the length of those waits that a handler has chosen, in milliseconds. Repeats counts the calls and
	// commits that were repeated without counting an attempt.
	Delays  map[string]int64 `json:"delays,omitempty"`
	Repeats map[string]int   `json:"repeats,omitempty"`
	// CrashedIn lists the Runs of those crashes, as far as they are known. One that joins again has not crashed.
	CrashedIn map[string][]string `json:"crashed_in,omitempty"`
	// Errors counts those messages by their last error. It has only the most common ones.
	Errors map[string]int `json:"errors,omitempty"`
	// Since has, for those messages that have a key, when they first failed or were repeated, in Unix milliseconds.
	// Details describes the DetailsMax that have failed for longest. Both may be absent.
	Since   map[string]int64  `json:"since,omitempty"`
	Details map[string]Detail `json:"details,omitempty"`
	// Succeeded is when a message of a group last succeeded, in Unix milliseconds, or else when the cursor was first
	// written with this field. It may be absent.
	Succeeded int64 `json:"succeeded,omitempty"`
	// Buried has the burials since Succeeded. If it is absent, Succeeded may be the time of a burial.
	Buried Burials `json:"buried,omitzero"`
	// Blocked means that Owner's window is at a limit, and not merely because of a backlog.
	Blocked bool `json:"blocked,omitempty"`
	// Open means that a consumer has started and has not stopped cleanly.
	Open bool `json:"open,omitempty"`
	// Edited means that Bury has changed the cursor since Owner wrote it.
	Edited bool `json:"edited,omitempty"`
	// Owner and Seq make each value unique, so that a writer recognizes its own.
	Owner string `json:"owner,omitempty"`
	Seq   uint64 `json:"seq"`
}

// ShortError returns the start of an error's text without a traceback, for Cursor.Errors. It does not keep
// the whole text in memory.
func ShortError(err error) string { return ShortText(err.Error()) }

// ShortText is ShortError for an error's text.
func ShortText(text string) string {
	text = traceback.Strip(text)
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), errorBytesMax)], ""))
}

// ParseCursor is the reverse of Encode.
func ParseCursor(value []byte) (c Cursor, _ error) {
	if err := json.Unmarshal(value, &c); err != nil {
		return c, fmt.Errorf("cursor: %w", err)
	}
	return c, nil
}

// Encode returns the value of the cursor's key.
func (c Cursor) Encode() []byte { return encode(c) }

// encode returns the JSON of a stored value, none of which has a field that can fail to encode.
func encode[V Cursor | Settings | History | Counted | Loss | Placement](v V) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("pubsub: encode %T: %v", v, err))
	}
	return b
}

// Position returns where reading resumes.
func (c Cursor) Position() sequence.Position {
	return sequence.Position{Revision: c.Revision, From: c.From}
}

// Advance moves After to the next message. Call it for every message that was read, in order. It reports false if the
// cursor is already there.
func (c *Cursor) Advance(o Offset) bool {
	if o.Compare(c.After) <= 0 {
		return false
	}
	c.After = o
	return true
}

// Handled reports whether a message is handled.
func (c Cursor) Handled(o Offset) bool {
	_, acked := slices.BinarySearchFunc(c.Acked, o, Offset.Compare)
	return acked || o.Compare(c.After) <= 0
}

// Ack records that a message is handled, and deletes what the cursor has about its attempts.
func (c *Cursor) Ack(o Offset) {
	if c.Handled(o) {
		return
	}
	i, _ := slices.BinarySearchFunc(c.Acked, o, Offset.Compare)
	c.Acked = slices.Insert(c.Acked, i, o)
	if text := c.LastError(o); c.Errors[text] > 1 {
		c.Errors[text]--
	} else {
		delete(c.Errors, text)
	}
	offset := o.String()
	delete(c.Failures, offset)
	delete(c.Crashes, offset)
	delete(c.Retries, offset)
	delete(c.Delays, offset)
	delete(c.Repeats, offset)
	delete(c.CrashedIn, offset)
	delete(c.Since, offset)
	delete(c.Details, offset)
}

// AckedAfter returns the part of Acked that follows an offset.
func (c Cursor) AckedAfter(o Offset) []Offset {
	i, found := slices.BinarySearchFunc(c.Acked, o, Offset.Compare)
	if found {
		i++
	}
	return c.Acked[i:]
}

// Failing counts the unhandled messages that have failed, crashed or been repeated. A single crash may only mark a running call.
func (c Cursor) Failing() int64 {
	n := len(c.Failures)
	for o, crashes := range c.Crashes {
		if crashes > 1 && c.Failures[o] == 0 {
			n++
		}
	}
	for o := range c.Repeats {
		if c.Crashes[o] <= 1 && c.Failures[o] == 0 {
			n++
		}
	}
	return int64(n)
}

// MessagesAfter returns how many messages of a record follow c.After, by its key.
func (c Cursor) MessagesAfter(e sequence.Entry) int64 {
	note := NoteOf(e)
	last := Offset{Revision: e.Revision, Index: e.ID.Count + note.Last}
	switch {
	case e.Revision <= c.Revision || last.Compare(c.After) <= 0:
		return 0
	case e.Revision == c.After.Revision: // exact if the commit was to this partition alone
		return min(note.Messages, int64(last.Index-c.After.Index))
	}
	return note.Messages
}

// Unhandled is MessagesAfter without the messages that were handled out of order.
func (c Cursor) Unhandled(e sequence.Entry) int64 {
	first := Offset{Revision: e.Revision, Index: e.ID.Count}
	last := Offset{Revision: e.Revision, Index: e.ID.Count + NoteOf(e).Last}
	before, _ := slices.BinarySearchFunc(c.Acked, first, Offset.Compare)
	acked := len(c.Acked) - before - len(c.AckedAfter(last))
	return max(c.MessagesAfter(e)-int64(acked), 0)
}
