// Package browser tests the console in headless Chromium, against the demo. It is a
// module of its own so that nothing else depends on a browser.
//
//	go test .                                    # needs chromium in PATH
//	go test -run TestScreenshots -shots DIR .    # every page: wide and narrow, light and dark
//	go test -run TestScreenshots -manual .       # writes docs/images/console-*.png; needs pngquant
package browser
