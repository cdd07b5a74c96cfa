// Package admin has the commands that operate a cluster: members, users, health, snapshots, the web console and the agent.
package admin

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
		newStatusCommand(a), newHealthCommand(a, false), newClusterHealthCommand(a), newEndpointCommand(a),
		newMemberCommand(a), newMoveLeaderCommand(a), newUserCommand(a), newRoleCommand(a),
		newAuthCommand(a), newAlarmCommand(a), newCompactCommand(a), newDefragCommand(a),
		newConsoleCommand(a), newDemoCommand(a), newSnapshotCommand(a), newBackupCommand(a),
		newAgentCommand(a), newDoctorCommand(a), newVersionCommand(a), newQuotaCommand(a),
	}
}
