package conformance

import (
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/fence"
)

// Exclusion checks mutual exclusion: it detects two holders at once, and fencing tokens
// that do not increase. The zero value is ready for use.
type Exclusion struct {
	mu      sync.Mutex
	holders int           // protected by mu
	tokens  []fence.Token // protected by mu; in the order of the calls to Hold
}

// Hold runs work as the holder of token. It returns an error if there was another holder,
// and otherwise the error of work.
func (x *Exclusion) Hold(token fence.Token, work func() error) error {
	x.mu.Lock()
	x.holders++
	alone := x.holders == 1
	x.tokens = append(x.tokens, token)
	x.mu.Unlock()
	err := work()
	x.mu.Lock()
	x.holders--
	x.mu.Unlock()
	if !alone {
		return errors.New("two holders at once")
	}
	return err
}

// Check requires that there were n holders, with increasing tokens.
func (x *Exclusion) Check(t *testing.T, n int) {
	t.Helper()
	x.mu.Lock()
	defer x.mu.Unlock()
	require.Len(t, x.tokens, n)
	for i := 1; i < n; i++ {
		require.Greater(t, x.tokens[i], x.tokens[i-1], "tokens increase from holder to holder")
	}
}
