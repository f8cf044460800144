package deleted

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// served is a simulation that the commands read through their real client. Unlike the other tests,
// it hands them no cluster state, so they know only what they have read. Its clock begins at noon, and
// the commands' own clock is two days ahead.
type served struct {
	*simulation
	api fakeapi.Transport
	// interferences see each request before it is served.
	interferences []interference
	// webhook, if set, may change the body of the nth request of its name.
	webhook func(request *fakeapi.Request, nth int)

	mu    sync.Mutex
	start time.Time
	// counts says how often the last command has sent each request.
	counts map[string]int
	// changes are those of its requests that have changed an object.
	changes []string
	// answer is the answer of that command, or nil.
	answer query.Answer
}

// interference may act before the nth request of a name, such as "list pods in team". If it returns
// an error, that is the response.
type interference func(s *served, request string, nth int) error

var errUnavailable = apierrors.NewInternalError(errors.New("etcd is down"))

// failing makes the nth request of the name fail, and all later ones.
func failing(name string, from int, err error) interference {
	return func(_ *served, request string, nth int) error {
		if request == name && nth >= from {
			return err
		}
		return nil
	}
}

// preceding lets something happen before the nth request of the name, but after all requests that
// were sent at the same time.
func preceding(name string, n int, happen func(*simulation)) interference {
	return func(s *served, request string, nth int) error {
		if request == name && nth == n {
			time.Sleep(time.Millisecond)
			s.mu.Lock()
			defer s.mu.Unlock()
			happen(s.simulation)
		}
		return nil
	}
}

func serve(t *testing.T, world change, interferences ...interference) *served {
	t.Helper()
	api := fakeapi.NewTransport()
	return &served{simulation: simulateOn(t, api.Server, newWorld(world)), api: api, interferences: interferences}
}

// RoundTrip answers a request. The controllers make one move before each list of claims.
func (s *served) RoundTrip(raw *http.Request) (*http.Response, error) {
	request, err := fakeapi.Parse(raw)
	if err := errors.Join(err, raw.Context().Err()); err != nil {
		return nil, err
	}
	name := nameOf(request, raw.URL.Query().Get("fieldSelector"))
	s.mu.Lock()
	s.counts[name]++
	nth := s.counts[name]
	s.mu.Unlock()

	// Simulated time stands still for a command that never pauses, so it would never time out.
	if nth > 100 {
		time.Sleep(time.Second)
	}

	for _, interfere := range s.interferences {
		if err := interfere(s, name, nth); err != nil {
			return request.Refuse(err), nil
		}
	}
	if request.Resource.Resource == "subjectaccessreviews" {
		return review(request)
	}
	if s.webhook != nil {
		s.webhook(request, nth)
	}

	listsClaims := strings.HasPrefix(name, "list persistentvolumeclaims")
	if listsClaims {
		time.Sleep(time.Microsecond) // The move must not race with the lists that were sent at the same time.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if moves := s.moves(); listsClaims && len(moves) > 0 {
		moves[0]()
	}
	before := s.api.Version()
	response := s.api.Serve(raw.Context(), request, nil)
	if s.api.Version() != before {
		s.changes = append(s.changes, name)
	}
	response.Header.Set("Date", noon.Add(time.Since(s.start)).Format(http.TimeFormat))
	return response, nil
}

// nameOf returns the verb and the resource of a request, and its object and namespace if it has them.
func nameOf(request *fakeapi.Request, fieldSelector string) string {
	name := request.Verb + " " + request.Resource.Resource + " " + request.Name
	if selected, isNamed := strings.CutPrefix(fieldSelector, "metadata.name="); isNamed {
		name += selected
	}
	if request.Namespace != "" {
		name += " in " + request.Namespace
	}
	return oneLine(name)
}

// review gives all permissions to the service accounts of the namespace storage, and none to others.
func review(request *fakeapi.Request) (*http.Response, error) {
	object, err := request.Object()
	if err != nil {
		return nil, err
	}
	isAllowed := strings.Contains(object.(*authorizationv1.SubjectAccessReview).Spec.User, ":storage:")
	return &http.Response{
		StatusCode: http.StatusCreated,
		Header:     http.Header{"Content-Type": {"application/json"}},
		Body:       io.NopCloser(strings.NewReader(fmt.Sprintf(`{"status":{"allowed":%t}}`, isAllowed))),
	}, nil
}

// inSimulatedTime calls run with a context that leads to this server.
func (s *served) inSimulatedTime(run func(context.Context)) {
	synctest.Test(s.t, func(t *testing.T) {
		time.Sleep(time.Until(noon.AddDate(0, 0, 2)))
		s.start = time.Now()
		s.counts = map[string]int{}
		s.changes = nil
		ctx, cancel := context.WithTimeoutCause(t.Context(), 40*time.Second, errors.New("timed out"))
		defer cancel()
		run(process.WithSimulation(ctx, &process.Simulation{API: s}))
	})
}

// command parses a command line that begins with "deleted" or "undelete".
func (s *served) command(commandLine string) query.Command {
	s.t.Helper()
	words := strings.Fields(commandLine)
	o := options.New(options.Environment{})
	command := NewUndeleteCommand(o)
	if words[0] == "deleted" {
		command = NewListCommand(o)
	}

	shared := command.Shared()
	o.AddFlags(shared.Own)
	s.check(shared.Own.Parse(words[1:]))
	shared.Args = shared.Own.Args()
	shared.Stderr = io.Discard
	var findings options.Findings
	command.ValidateArgs(&findings)
	s.check(errors.Join(findings.Errs...))
	return command
}

// read returns a read-only connection, and a cluster state of the namespace team.
func (s *served) read(ctx context.Context, o *options.Options) (*connection, *clusterState) {
	s.t.Helper()
	c, err := connect(ctx, o, readOnly)
	s.check(err)
	state, err := read(ctx, c, o, "team")
	s.check(err)
	return c, state
}

var suggestedCommand = regexp.MustCompile("`[^`]*`")

// run runs a command, and returns the gist of its answer and what it has changed.
func (s *served) run(commandLine string) string {
	s.t.Helper()
	command := s.command(commandLine)
	s.frozen = !strings.Contains(commandLine, "--restart")
	var err error
	s.inSimulatedTime(func(ctx context.Context) { s.answer, err = command.Answer(ctx) })

	var gist []string
	switch report := s.answer.(type) {
	case listReport:
		for _, e := range report.Volumes {
			row := fmt.Sprintf("%s is %s, erased in %s, rebinds %s", e.Volume, e.state, e.erasedIn, e.Rebinds)
			if e.Deletion == deletionDue || e.Deletion == deletionHeld {
				row += ": " + e.Cause
			}
			gist = append(gist, row)
		}
		gist = append(gist, report.Notes...)
	case undeleteReport:
		gist = append(gist, outcomes(report))
		for _, res := range report.Results {
			gist = append(gist, res.summary())
		}
		// The exit code comes from err, so it must not differ from the report's unnoticed.
		if (err == nil) != (report.err() == nil) {
			gist = append(gist, fmt.Sprint("error: ", err))
		}
	default:
		gist = append(gist, fmt.Sprint("error: ", err))
	}
	if len(s.changes) > 0 {
		gist = append(gist, "after "+strings.Join(s.changes, ", "))
	}
	return suggestedCommand.ReplaceAllString(strings.Join(gist, " | "), "COMMAND")
}

// checkRun fails the test unless the whole result of run matches the regular expression.
func (s *served) checkRun(commandLine, want string) {
	s.t.Helper()
	pattern := "^" + strings.ReplaceAll(want, " | ", ` \| `) + "$"
	if got := s.run(commandLine); !regexp.MustCompile(pattern).MatchString(got) {
		s.t.Errorf("%s:\n got %s\nwant %s", commandLine, got, want)
	}
}
