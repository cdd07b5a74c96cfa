package server

import (
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// commandsKept is for how many commands the working space of one batch is kept for
// the next.
const commandsKept = 4096

// decoder has the commands of one batch while it is applied.
type decoder struct {
	state.Decoder
	commands []state.Command
}

// spareDecoders is a pool, so that an idle member has none.
var spareDecoders = sync.Pool{New: func() any { return new(decoder) }}

func newDecoder() *decoder { return spareDecoders.Get().(*decoder) }

// decode returns the commands of each entry, which are valid until done. A member
// that proposed a command has it decoded already; it is the same command, so the
// outcome is the same everywhere.
func (d *decoder) decode(w *replica.Apply) ([][]state.Command, error) {
	entries := make([][]state.Command, len(w.Entries))
	for i := range w.Entries {
		e, first := &w.Entries[i], len(d.commands)
		for k, data := range e.Commands {
			if e.Proposals != nil {
				d.commands = append(d.commands, e.Proposals[k].Value.(*waiter).command)
				continue
			}
			c, err := d.Decode(data)
			if err != nil {
				return nil, fmt.Errorf("entry %d, command %d: %w", e.Index, k, err)
			}
			c.Unanswered = true
			d.commands = append(d.commands, c)
		}
		entries[i] = d.commands[first:]
	}
	return entries, nil
}

func (d *decoder) done() {
	if len(d.commands) <= commandsKept {
		d.Reset()
		clear(d.commands)
		d.commands = d.commands[:0]
		spareDecoders.Put(d)
	}
}
