package auth

import (
	"encoding/pem"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func TestKeyFiles(t *testing.T) {
	read := func(name string) string {
		content, err := os.ReadFile(name)
		require.NoError(t, err)
		return string(content)
	}
	const bom = "\ufeff"
	a := certtest.New(t)
	own := a.Issue("own")
	key, cert, other := read(own.Key), read(own.Cert), read(a.Issue("other").Key)
	parameters := string(pem.EncodeToMemory(&pem.Block{Type: "EC PARAMETERS", Bytes: []byte{1}}))
	for name, c := range map[string]struct{ private, public, warning, failure string }{
		"saved on Windows":    {private: bom + strings.ReplaceAll(key, "\n", "\r\n"), public: bom + cert},
		"parameters first":    {private: parameters + key, public: cert},
		"one file":            {private: cert + key, public: key + cert},
		"a chain":             {private: key, public: bom + cert + read(a.File())},
		"another label":       {private: strings.ReplaceAll(key, "PRIVATE KEY", "SECRET"), public: cert},
		"damaged private":     {private: other[:100] + "\n" + key, public: cert, warning: `private block="the PRIVATE KEY block at line 1`},
		"damaged public":      {private: key, public: cert + cert[:100], warning: `public block="the CERTIFICATE block at line`},
		"two keys":            {private: key + other, public: cert, warning: "it is not used"},
		"two keys and a mark": {private: bom + key + other, public: cert, warning: "because the key at line 1 is"},
		"UTF-16 appended":     {private: key + strings.Join(strings.Split(other, ""), "\x00"), public: cert, failure: "private: line 6: not valid text"},
		"nothing usable":      {private: key[:100], public: cert, failure: "private: it holds no private key in PEM (the PRIVATE KEY block"},
	} {
		t.Run(name, func(t *testing.T) {
			private, public := filepath.Join(t.TempDir(), "private"), filepath.Join(t.TempDir(), "public")
			require.NoError(t, os.WriteFile(private, []byte(c.private), 0o600))
			require.NoError(t, os.WriteFile(public, []byte(c.public), 0o600))
			var log logtest.Recorder
			_, err := NewTokens(Config{Spec: "jwt,sign-method=ES256,priv-key=" + private + ",pub-key=" + public, Logger: log.Logger(slog.LevelWarn)})
			if c.failure != "" {
				require.ErrorContains(t, err, c.failure)
				return
			}
			require.NoError(t, err)
			if c.warning == "" {
				require.Empty(t, log.String())
				return
			}
			require.Len(t, log.Lines(c.warning), 1, log.String())
		})
	}
}
