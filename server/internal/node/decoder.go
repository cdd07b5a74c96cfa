package node

import (
	"fmt"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// commandsKept is for how many commands the working space is kept.
const commandsKept = 4096

// decoder decodes the commands of entries into working space that it reuses.
type decoder struct {
	commands []state.Command
	entries  [][]state.Command // parts of commands
}

// decode returns the commands of each entry, which are valid until reset. A member that proposed a command has it decoded
// already; it is the same command, so the outcome is the same everywhere.
func (d *decoder) decode(w *replica.Apply) ([][]state.Command, error) {
	for i := range w.Entries {
		e := &w.Entries[i]
		first := len(d.commands)
		for k, data := range e.Commands {
			if e.Proposals != nil {
				d.commands = append(d.commands, e.Proposals[k].Value.(*waiter).command)
				continue
			}
			c, err := state.DecodeCommand(data)
			if err != nil {
				return nil, fmt.Errorf("entry %d, command %d: %w", e.Index, k, err)
			}
			c.Unanswered = true
			d.commands = append(d.commands, c)
		}
		d.entries = append(d.entries, d.commands[first:])
	}
	return d.entries, nil
}

// reset releases the requests.
func (d *decoder) reset() {
	if cap(d.commands) > commandsKept {
		*d = decoder{}
		return
	}
	clear(d.commands)
	clear(d.entries)
	d.commands = d.commands[:0]
	d.entries = d.entries[:0]
}
