package rows

import "github.com/latchkey-go/latchkey/internal/sweep"

func lockRows() []sweep.Row { return nil }
