package client

import (
	"reflect"
	"sync"
)

// Local returns the one value of type T that belongs to a client and all its views. It is for the recipes only, and may
// change in any release.
//
// The value is the zero value at first. A recipe keeps in it what its calls share. T should be unexported, and must be
// safe for concurrent use.
func Local[T any](c *Client) *T { return local[T](&c.core.locals) }

// TxLocal is [Local] for one run of a transaction. It is for the recipes only, and may change in any release.
func TxLocal[T any](tx *Tx) *T { return local[T](&tx.run.locals) }

// local returns the value of type T in a map from types to pointers.
func local[T any](values *sync.Map) *T {
	key := reflect.TypeFor[T]()
	v, ok := values.Load(key)
	if !ok {
		v, _ = values.LoadOrStore(key, new(T))
	}
	return v.(*T)
}
