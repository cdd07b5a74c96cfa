// Package alerts tests the rules and dashboards of deploy on series that grow, and whose targets are scraped at different
// moments. Prometheus gives each target its own offset within the scrape interval, so the latest samples of two targets
// differ by whatever happened between their scrapes.
//
// The tests need promtool and the build tag of that name: run ".ci/run alerts".
// The files beside the rules test their labels and texts.
package alerts
