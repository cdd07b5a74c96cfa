package callback

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// detected holds what a recipe's method, such as Ack, finds out about a panic.
type detected struct{ deferredInPanic, panicking bool }

// ack stands for the recipe's method.
func (d *detected) ack() {
	d.deferredInPanic = DeferredInPanic()
	d.panicking = Panicking()
}

// inlinedHelper is small enough for the compiler to inline.
func (d *detected) inlinedHelper() { d.ack() }

//go:noinline
func (d *detected) separateHelper() { d.ack() }

func TestDetectionOfAPanic(t *testing.T) {
	direct := detected{deferredInPanic: true, panicking: true}
	indirect := detected{panicking: true}
	none := detected{}
	for _, c := range []struct {
		name string
		want detected
		run  func(d *detected)
	}{
		{"deferred method", direct, func(d *detected) {
			defer d.ack()
			panic("boom")
		}},
		{"deferred method value", direct, func(d *detected) {
			ack := d.ack
			defer ack()
			panic("boom")
		}},
		{"inlined helper", indirect, func(d *detected) {
			defer d.inlinedHelper()
			panic("boom")
		}},
		{"helper that is not inlined", indirect, func(d *detected) {
			defer d.separateHelper()
			panic("boom")
		}},
		{"deferred function that has recovered", indirect, func(d *detected) {
			defer func() {
				_ = recover()
				d.ack()
			}()
			panic("boom")
		}},
		{"after another deferred function has recovered", none, func(d *detected) {
			defer d.ack()
			defer func() { _ = recover() }()
			panic("boom")
		}},
		{"normal return", none, func(d *detected) {
			defer d.ack()
		}},
		{"Goexit", none, func(d *detected) {
			defer d.ack()
			runtime.Goexit()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got detected
			_ = Run(func() error { // Run contains the case's panic or Goexit
				c.run(&got)
				return nil
			})
			require.Equal(t, c.want, got)
		})
	}
}
