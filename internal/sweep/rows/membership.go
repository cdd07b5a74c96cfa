package rows

import "github.com/latchkey-go/latchkey/internal/sweep"

func membershipRows() []sweep.Row { return nil }
