// Package recipes has the commands for locks, elections, barriers, counters, services, queues, topics, batches and rates.
package recipes

import (
	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// app gives the commands of this package the program's streams and shared flags.
type app struct{ *cmdutil.App }

// Commands returns the top-level commands of this package.
func Commands(shared *cmdutil.App) []*cobra.Command {
	a := &app{shared}
	return []*cobra.Command{
		newLockCommand(a), newRWLockCommand(a), newSemaphoreCommand(a), newLocksCommand(a),
		newElectCommand(a), newBarrierCommand(a), newCounterCommand(a), newServiceCommand(a),
		newRenderCommand(a), newQueueCommand(a), newTopicCommand(a), newBatchCommand(a), newRateCommand(a),
	}
}
