package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// identityFormat is the first byte of the identity file.
const identityFormat = 1

// identityFile is the file in a member directory with its identity.Record, as a checked JSON object. A member that has
// no identity yet has none, even if it has data.
func identityFile(memberDir string) string { return filepath.Join(memberDir, "identity") }

func readIdentity(l layout) (r identity.Record, err error) {
	path := identityFile(l.member())
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return r, err
	}
	if err := decodeChecked(b, identityFormat, &r); err != nil {
		return r, fmt.Errorf("%w: %s: %w", ErrDamagedDataDir, path, err)
	}
	return r, nil
}

func writeIdentity(memberDir string, r identity.Record) error {
	b, err := encodeChecked(identityFormat, r)
	if err != nil {
		return err
	}
	return writeDurably(identityFile(memberDir), b)
}
