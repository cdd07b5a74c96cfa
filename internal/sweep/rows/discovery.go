package rows

import "github.com/latchkey-go/latchkey/internal/sweep"

func discoveryRows() []sweep.Row { return nil }
