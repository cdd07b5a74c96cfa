package render

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
)

const (
	posixACL = "system.posix_acl_access"
	// attributeBytesMax is the kernel's limit for a value, and for the list of names.
	attributeBytesMax = 64 << 10
)

// isACL reports whether an attribute is an ACL of POSIX, NFS or another file system.
func isACL(name string) bool { return strings.HasPrefix(name, "system.") }

// isKept leaves out attributes that belong to a file's content, such as security.ima.
func isKept(name string) bool {
	return isACL(name) || strings.HasPrefix(name, "user.") || name == "security.selinux" || name == "security.SMACK64"
}

func isAbsent(err error) bool {
	return errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.ENOTSUP)
}

// readAttributes returns the extended attributes that a file's replacement gets. Only an ACL must be readable.
func readAttributes(path string) (map[string][]byte, error) {
	buffer := make([]byte, attributeBytesMax)
	n, err := syscall.Listxattr(path, buffer)
	if isAbsent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	attributes := make(map[string][]byte)
	for name := range strings.SplitSeq(string(buffer[:n]), "\x00") {
		if !isKept(name) {
			continue
		}
		n, err := syscall.Getxattr(path, name, buffer)
		if err == nil {
			attributes[name] = append([]byte(nil), buffer[:n]...)
		} else if isACL(name) && !isAbsent(err) {
			return nil, err
		}
	}
	return attributes, nil
}

// writeAttributes sets extended attributes, and removes an ACL that the file has only from its directory. Only ACLs must
// succeed: a policy may forbid to change a label.
func writeAttributes(path string, attributes map[string][]byte) error {
	if err := syscall.Removexattr(path, posixACL); err != nil && !isAbsent(err) {
		return fmt.Errorf("%s: %w", posixACL, err)
	}
	for name, value := range attributes {
		if err := syscall.Setxattr(path, name, value, 0); err != nil && isACL(name) {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
