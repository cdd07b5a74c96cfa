package admin

import (
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// accountsInTable is how many accounts the column of status names. JSON has all that the member reports.
const accountsInTable = 3

type accountJSON struct {
	User        string `json:"user"`
	MemoryBytes int64  `json:"memory_bytes"`
	Watches     int64  `json:"watches"`
	Leases      int64  `json:"leases"`
	Refusals    uint64 `json:"refusals"`
}

func accountsOf(s client.Status) (accounts []accountJSON) {
	for _, a := range s.Accounts {
		accounts = append(accounts, accountJSON(a))
	}
	return accounts
}

// largestAccountsOf has no commas, which separate the columns of the simple format.
func largestAccountsOf(s client.Status) string {
	if len(s.Accounts) == 0 {
		return "-"
	}
	var texts []string
	for _, a := range s.Accounts[:min(len(s.Accounts), accountsInTable)] {
		user := strings.ReplaceAll(cmdutil.Printable(a.User), ",", `\x2c`)
		texts = append(texts, fmt.Sprintf("%s: %s / %d watches / %d leases", user, cmdutil.BytesOf(a.MemoryBytes), a.Watches, a.Leases))
	}
	return strings.Join(texts, "; ")
}
