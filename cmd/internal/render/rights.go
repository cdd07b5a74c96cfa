package render

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// rights say who may use a file.
type rights struct {
	info       fs.FileInfo       // its owner and mode
	attributes map[string][]byte // the extended ones, which include its ACL
	private    bool              // only the owner applies, with the mode 0600
}

// rightsOf returns the rights of a file, or nil if info is nil.
func rightsOf(path string, info fs.FileInfo) (*rights, error) {
	if info == nil {
		return nil, nil
	}
	attributes, err := readAttributes(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the ACL of %s: %w", path, err)
	}
	return &rights{info: info, attributes: attributes}, nil
}

// ownerOnly returns the rights of a private file with the same owner. r may be nil.
func (r *rights) ownerOnly() *rights {
	if r == nil {
		return &rights{private: true}
	}
	return &rights{info: r.info, private: true}
}

// giveTo sets the rights of a file that has the mode 0600.
func (r *rights) giveTo(f *os.File) error {
	if r.info == nil {
		return nil
	}
	err := copyOwner(f, r.info)
	if err == nil && !r.private {
		// The ACL goes first: without it, its mask would be the group's permissions.
		err = errors.Join(writeAttributes(f.Name(), r.attributes), f.Chmod(r.info.Mode()))
	}
	if err != nil {
		return fmt.Errorf("cannot keep its owner, mode and ACL; run as its owner or as root: %w", err)
	}
	return nil
}
