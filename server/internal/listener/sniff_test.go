package listener

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// nghttp2, and so curl and Node.js, end a connection on which this setting differs from the first frame's.
func TestGreetingAndServerAgreeOnPriorities(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, Plain, Bounds{})
		r.OpenGRPC()
		c := r.rawClient()
		require.NoError(t, c.until(func(f http2.Frame) bool {
			settings, ok := f.(*http2.SettingsFrame)
			require.True(t, ok)
			value, _ := settings.Value(http2.SettingNoRFC7540Priorities)
			require.EqualValues(t, 1, value)
			return true
		}))
		c.begin(false)
		require.NoError(t, c.until(func(f http2.Frame) bool {
			if settings, ok := f.(*http2.SettingsFrame); ok {
				value, stated := settings.Value(http2.SettingNoRFC7540Priorities)
				require.True(t, !stated || value == 1)
			}
			return isFrame[*http2.MetaHeadersFrame](f)
		}))
	})
}
