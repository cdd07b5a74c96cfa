package holder

import (
	"context"
	"reflect"
)

// EndsWith reports whether ctx is known to end when ancestor does, which must be a pointer. A wait for a hold with such a
// context cannot succeed: the context ends before the hold is given up.
//
// Values cannot tell this, because they pass through context.WithoutCancel, and work that was detached in that way may
// wait for the hold. So EndsWith follows the embedded parents, which the other contexts of the standard library have.
func EndsWith(ctx, ancestor context.Context) bool {
	for ctx != nil && ctx != ancestor && ctx.Done() != nil {
		ctx = parent(ctx)
	}
	return ctx == ancestor
}

// parent returns the context that ctx embeds, or nil.
func parent(ctx context.Context) context.Context {
	v := reflect.Indirect(reflect.ValueOf(ctx))
	if v.Kind() != reflect.Struct {
		return nil
	}
	field, ok := v.Type().FieldByName("Context")
	if !ok || !field.Anonymous {
		return nil
	}
	embedded, err := v.FieldByIndexErr(field.Index)
	if err != nil {
		return nil
	}
	p, _ := reflect.TypeAssert[context.Context](embedded)
	return p
}
