package snippets

import (
	"time"

	"github.com/latchkey-go/latchkey/client"
)
