package checkpoint

import (
	"bytes"
	"errors"
	"io"

	bolt "go.etcd.io/bbolt"
)

// pass is a read transaction that visits all versions. It reads them from the file and not through bbolt's mapping, where
// every page would stay resident.
type pass struct {
	*bolt.Tx
	file io.ReaderAt
}

func (p pass) layout() layout {
	size := p.DB().Info().PageSize
	return layout{pageBytes: size, root: uint64(p.Cursor().Bucket().Root()), pages: uint64(p.Size()) / uint64(size)}
}

// allVersions is eachVersion from the first revision on. What fn is given is only valid until it returns.
func (p pass) allVersions(fn func(k, row []byte) error) error {
	_, err := walk(p.file, p.layout(), nil, func(bucket, k, row []byte) error {
		if !bytes.Equal(bucket, keyBucket) {
			return nil
		}
		return expand(k, row, fn)
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}
