package rows

import "github.com/latchkey-go/latchkey/internal/sweep"

func electionRows() []sweep.Row { return nil }
