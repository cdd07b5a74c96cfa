package cmdline_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/cmdline"
)

func TestLatchkey(t *testing.T) {
	require.Equal(t, "latchkey queue bury shop/mail 2a-1.0", cmdline.Latchkey("", "queue bury", "shop/mail", "2a-1.0"))
	require.Equal(t, `latchkey queue bury --namespace='a b/' 'it'\''s $x' ''`, cmdline.Latchkey("a b/", "queue bury", "it's $x", ""))
	require.Equal(t, "latchkey queue bury -- -mail 1", cmdline.Latchkey("", "queue bury", "-mail", "1"))
}
