package sweep

import (
	"context"
	"strings"

	"github.com/latchkey-go/latchkey/client"
)

// Name is the name that a row gives its object. The busy keys stand beside it.
const Name = "name"

// Row is one operation in one situation.
type Row struct {
	// Name is "package.Func" or "package.Type.Method". A situation may follow after a slash: "lock.Lock.Acquire/waiting".
	Name string
	// Covers names further operations that Call makes.
	Covers []string
	// Alone gives each trial a cluster of its own. It is for operations that change the whole cluster, and slow.
	Alone bool
	// NotOnEtcd says that only Latchkey supports the operation.
	NotOnEtcd bool
	// OwnsChildren says that the object is documented to reject foreign keys directly below its name, as locks do. The
	// busy key "name/x" is then "name/x/y".
	OwnsChildren bool
	// Configure, if set, changes the configuration of the trial's clients.
	Configure func(*client.Config)
	// Setup prepares a trial. Its requests meet no fault.
	Setup func(t *Trial) Op
}

// Operations returns the names of the operations that the row covers.
func (r Row) Operations() []string {
	name, _, _ := strings.Cut(r.Name, "/")
	return append([]string{name}, r.Covers...)
}

// Op is an operation that is ready to be called. Call, Effects and Works are required.
//
// Effects, Interfere and Recreate run while Call waits for a response, on another goroutine. They must use Trial.Other,
// and must not wait for Call.
type Op struct {
	// Call makes the operation through Trial.Client. It must succeed if there is no fault.
	Call func(ctx context.Context) error
	// Effects counts how often the operation has taken effect: in the store, or as runs of a user's callback. It must
	// not count what Setup, Interfere or Recreate did, unless that completes the operation. It must work on an empty
	// cluster.
	Effects func() int
	// Works uses the same object again after the verdict, whatever that was, and then releases everything that the
	// trial holds. It is repeated after a transient error.
	Works func(ctx context.Context) error

	// Resolves says that the operation is documented to succeed when only a request or a response is lost.
	Resolves bool
	// Repeat does what the documentation advises after a deadline has passed; often it is Call. Both together must
	// succeed with one effect. If it is nil, Call is repeated only after an error that is not client.ErrUncertain.
	Repeat func(ctx context.Context) error
	// Acquires says that a Call that fails leaves nothing, whatever its error, and needs nothing that a fault can
	// destroy. So the second act repeats it after every fault, and it must succeed.
	Acquires bool
	// Interfere changes the same object as another client. It is nil only if no other client can.
	Interfere func()
	// Recreate deletes the object and makes it again with other settings. The default is Trial.DeleteAll.
	Recreate func()
	// Keeps has the prefixes of the keys that are meant to stay.
	Keeps []string
	// Keys are the object's keys or key prefixes other than Name, without a final slash. They get busy neighbors too.
	Keys []string
}
