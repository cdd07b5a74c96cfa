package node

import (
	"fmt"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// decodeEntries returns the commands of each entry. A member
// that proposed a command has it decoded already; it is the same command, so the
// outcome is the same everywhere.
func decodeEntries(w *replica.Apply) ([][]state.Command, error) {
	entries := make([][]state.Command, len(w.Entries))
	for i := range w.Entries {
		e := &w.Entries[i]
		entries[i] = make([]state.Command, len(e.Commands))
		for k, data := range e.Commands {
			if e.Proposals != nil {
				entries[i][k] = e.Proposals[k].Value.(*waiter).command
				continue
			}
			c, err := state.DecodeCommand(data)
			if err != nil {
				return nil, fmt.Errorf("entry %d, command %d: %w", e.Index, k, err)
			}
			c.Unanswered = true
			entries[i][k] = c
		}
	}
	return entries, nil
}
