package discovery

import (
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
)

// Sentinel errors, for use with errors.Is.
var (
	// ErrDuplicateID means that another instance has the id. A [*DuplicateError] identifies it.
	ErrDuplicateID = errors.New("id belongs to another instance")
	// ErrClosed is the cause of a registration's context after Close, and the error of calls to a closed Provider.
	ErrClosed = errors.New("closed")
	// ErrNoInstance: the service has no instance, or none with that id.
	ErrNoInstance = errors.New("no instance found")
	// ErrName means that the service name or instance id is invalid. See "Names and keys" in the package documentation.
	ErrName = errors.New("invalid name")
)

// DuplicateError identifies the instance that has the id. It matches [ErrDuplicateID].
type DuplicateError struct {
	Service, ID string
	Addr        string         // the other instance's address; empty if its value does not decode
	Lease       client.LeaseID // the other instance's lease; zero for none
}

// Error returns the id and the other instance's address and lease.
func (e *DuplicateError) Error() string {
	return fmt.Sprintf("service %q: id %q belongs to another instance, at %q with lease %s", e.Service, e.ID, e.Addr, e.Lease)
}

// Is reports whether target is ErrDuplicateID.
func (e *DuplicateError) Is(target error) bool { return target == ErrDuplicateID }
