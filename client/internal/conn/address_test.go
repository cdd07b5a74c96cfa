package conn

import (
	"crypto/tls"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEndpointListsAsPeopleTypeThem(t *testing.T) {
	for _, c := range []struct{ typed, want []string }{
		{[]string{"a:1, b:2,"}, []string{"a:1", "b:2"}},
		{[]string{"a:1", " b:2", ""}, []string{"a:1", "b:2"}},
		{[]string{"\ufeffhttp://a:1 ,\thttp://b:2\r\n"}, []string{"http://a:1", "http://b:2"}},
		{[]string{"unix:///run/a, unix:///run/b, c:3"}, []string{"unix:///run/a", "unix:///run/b", "c:3"}},
		{[]string{"unix:///run/one,two/s"}, []string{"unix:///run/one,two/s"}},
		{[]string{"unix:///run/a, "}, []string{"unix:///run/a"}},
	} {
		got, err := CleanEndpoints(c.typed)
		require.NoError(t, err)
		require.Equal(t, c.want, got)
	}
}

func TestUsableFallbacks(t *testing.T) {
	advertised := []string{"http://a:1", "http://b:1", "https://c:1", "http://localhost:1", "https://0.0.0.0:1", "unix:///s", "ftp://d"}
	for _, c := range []struct {
		configured string
		tls        *tls.Config
		want       []string
	}{
		{"a:1", nil, []string{"http://b:1", "https://c:1"}},
		{"https://lb:1", nil, []string{"https://c:1"}},
		{"lb:1", &tls.Config{MinVersion: tls.VersionTLS13}, []string{"https://c:1"}},
		{"127.0.0.1:9", nil, advertised[:6]},
	} {
		require.Equal(t, c.want, usableFallbacks(advertised, []string{c.configured}, c.tls), c.configured)
	}
}
