package rows

import "github.com/latchkey-go/latchkey/internal/sweep"

func barrierRows() []sweep.Row { return nil }
