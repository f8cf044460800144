package parity

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// metrics returns the series that the scenario compares. An error becomes part of the outcome instead of ending the
// test, because the sidecar might not be listening yet.
func (p *play) metrics() []string {
	if len(p.Metrics) == 0 {
		return nil
	}
	text, err := p.scrape()
	if err != nil {
		return []string{err.Error()}
	}
	return selectSeries(text, p.Metrics)
}

func (p *play) scrape() (string, error) {
	request, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, "http://"+p.endpoint+"/metrics", nil)
	must(p.t, err)
	response, err := (&http.Client{Timeout: patience}).Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// selectSeries returns the lines of the named series. A counter depends on the number of retries, so the result shows
// only whether it has counted anything.
func selectSeries(text string, names []string) []string {
	var lines []string
	for line := range strings.SplitSeq(text, "\n") {
		series, value, found := strings.CutLast(line, " ")
		if !found {
			continue
		}
		name, _, _ := strings.Cut(series, "{")
		isCounter := strings.HasSuffix(name, "_total") || strings.HasSuffix(name, "_count")
		switch {
		case !slices.Contains(names, name):
		case !isCounter:
			lines = append(lines, line)
		case value != "0":
			lines = append(lines, series)
		}
	}
	return lines
}

func TestSelectSeries(t *testing.T) {
	const text = `# TYPE goal gauge
goal 0
goal_other 1
calls_total{class="a b"} 3
calls_total{class="unused"} 0
seconds_count 2
`
	got := selectSeries(text, []string{"goal", "calls_total", "seconds_count"})
	if want := []string{"goal 0", `calls_total{class="a b"}`, "seconds_count"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
