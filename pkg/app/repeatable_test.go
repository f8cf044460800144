package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// alike is how many objects of each sort the cluster has. Go only rotates a map of up to eight
// entries, but it shuffles a larger one.
const alike = 9

// People compare two runs to see what has changed. So nothing in an answer may depend on the order of
// a map, or on which request was answered first.
func TestSameObjectsGiveTheSameAnswer(t *testing.T) {
	t.Parallel()
	query.RememberCommands()
	socket := driverWithVolumes(t)
	commands := append(oddTextCommands(),
		"audit -o wide", "audit -o json", "explain -n shop -o wide pv/pv-wanted", "explain -n shop -o wide pv/pv-coveted",
		"explain -n shop -o wide full-0", "status -o wide --as=unlucky",
		"deleted -A -o wide --as=unlucky",
	)
	for _, command := range plugin.Commands(options.New(options.Environment{})) {
		name := command.Shared().Name
		if !slices.ContainsFunc(commands, func(line string) bool { return strings.HasPrefix(line, name+" ") }) {
			t.Errorf("the test doesn't run the command %s", name)
		}
	}

	first := answersInCrowdedShop(t, commands, socket)
	everything := strings.Join(first, "")
	for _, text := range []string{"waiting for a delete delay", "a quota is full", "in another namespace requests", "unaccounted"} {
		if !strings.Contains(everything, text) {
			t.Errorf("no answer has the words %q, so the cluster has lost a trouble", text)
		}
	}
	for range 3 {
		for i, answer := range answersInCrowdedShop(t, commands, socket) {
			if diff := cmp.Diff(strings.Split(first[i], "\n"), strings.Split(answer, "\n")); diff != "" {
				t.Errorf("%s has changed its answer (-first +later):\n%s", commands[i], diff)
			}
		}
	}
}

// driverWithVolumes starts a driver whose volumes have no PVs, and returns its socket.
func driverWithVolumes(t *testing.T) string {
	t.Helper()
	socket := memdriver.Serve(t, memdriver.Config{Name: shopDriver}).Socket()
	connection, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()

	capability := &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
	}
	for i := range alike {
		request := &csi.CreateVolumeRequest{Name: fmt.Sprint("pvc-", i), VolumeCapabilities: []*csi.VolumeCapability{capability}}
		if _, err := csi.NewControllerClient(connection).CreateVolume(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	return socket
}

// newCrowdedShop returns the shop with several of everything. The copies of an object have the same
// age and refer to the same objects, so only their names can decide which one a message mentions.
func newCrowdedShop() *shop {
	s := newShop()
	for _, original := range s.objects {
		for i := 1; i < alike && original != s.record; i++ {
			s.addCopy(original, i)
		}
	}

	// These troubles need objects that differ in more than their names.
	s.addVolume("wanted", corev1.VolumeReleased)
	s.addVolume("coveted", corev1.VolumeReleased)
	failures := []string{"code = ResourceExhausted desc = no", "code = Internal desc = over quota"}
	sizes := []string{"1Gi", "1073741824"}
	for i := range alike {
		name := fmt.Sprint("full-", i)
		s.addClaim(fixture.Claim(name))
		s.addEvent(wellknown.KindClaim, name, "ProvisioningFailed", "rpc error: "+failures[i%2])
		s.addEvent(wellknown.KindClaim, name, "OperationNotRecorded", "a quota is full for "+name)
		report := provisioning.ReportNotice{Reason: "kept", Volume: "pvc-2", Driver: fmt.Sprint("driver-", i), Text: "look for it"}
		s.addEvent(wellknown.KindClaim, name, "VolumeKept", report.String())

		namespace := fmt.Sprint("tenant-", i)
		delayed := s.addVolume(namespace, corev1.VolumeReleased)
		delayed.Spec.ClaimRef.Namespace = namespace
		delayed.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse(sizes[i%2])

		s.addClaim(fixture.Claim(fmt.Sprint("asking-", i)).Volume("pv-wanted"))
		s.addClaim(fixture.Claim(fmt.Sprint("abroad-", i)).Volume("pv-coveted")).Namespace = namespace
	}
	return s
}

func (s *shop) addCopy(original fakeapi.Object, i int) {
	object := fakeapi.Clone(original)
	object.SetName(fmt.Sprint(original.GetName(), "-copy-", i))
	object.SetUID(types.UID(object.GetName()))
	switch typed := object.(type) {
	case *corev1.Event:
		typed.Message += fmt.Sprint(" ", i)
	case *storagev1.VolumeAttachment:
		typed.Spec.NodeName += fmt.Sprint("-copy-", i)
	}
	s.objects = append(s.objects, object)
}

// answersInCrowdedShop runs the commands in simulated time, which is the same in each call.
func answersInCrowdedShop(t *testing.T, commands []string, socket string) (answers []string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		listener := pipeListener{connections: make(chan net.Conn), closed: make(chan struct{})}
		server := &http.Server{Handler: newCrowdedShop().serve(t)}
		go server.Serve(listener) //nolint:errcheck // It ends with an error when it is closed.
		defer server.Close()
		transport := &http.Transport{
			// A connection that is kept alive drains each closed body for 50 ms. A goroutine that waits for
			// a mutex meanwhile would stop simulated time for good.
			DisableKeepAlives: true,
			DialContext:       listener.dial,
		}

		for _, line := range commands {
			_, user, _ := strings.Cut(line, "--as=")
			simulation := &process.Simulation{API: unevenNetwork{next: transport, user: user}}
			if strings.HasPrefix(line, "audit") {
				// Simulated time stands still while a real socket is open, so no request may be delayed.
				simulation.API = transport
				simulation.DialDriver = func(context.Context) (net.Conn, error) { return net.Dial("unix", socket) }
				line += " --csi-address=" + socket
			}
			ctx := process.WithSimulation(klog.NewContext(t.Context(), klog.Logger{}), simulation)
			answers = append(answers, answerOf(ctx, t, line))
		}
	})
	return answers
}

// pipeListener accepts connections in memory. bufconn isn't suitable, because it starts a timer for a
// deadline in the past, which can crash Go's runtime in simulated time with the race detector.
type pipeListener struct {
	connections chan net.Conn
	closed      chan struct{}
}

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.connections <- server:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case connection := <-l.connections:
		return connection, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe"} }

// answerOf returns what a command prints, and its error. The program itself can't be used, because it
// takes no context.
func answerOf(ctx context.Context, t *testing.T, line string) string {
	t.Helper()
	words := strings.Fields(line)
	o := options.New(options.Environment{})
	commands := plugin.Commands(o)
	command := commands[slices.IndexFunc(commands, func(c query.Command) bool { return c.Shared().Name == words[0] })]

	var output strings.Builder
	shared := command.Shared()
	shared.Stderr = &output
	o.AddFlags(shared.Own)
	o.Connection.AsKubectl = true
	findings := options.Findings{Errs: []error{shared.Own.Parse(words[1:])}}
	shared.Args = shared.Own.Args()
	command.ValidateArgs(&findings)
	if err := errors.Join(findings.Errs...); err != nil {
		t.Fatalf("%s: %v", line, err)
	}

	ctx, cancel := context.WithTimeout(ctx, shared.Wait)
	defer cancel()
	answer, err := command.Answer(ctx)
	if answer != nil {
		err = errors.Join(err, shared.Print(&output, answer))
	}
	return fmt.Sprint(&output, err)
}

// unevenNetwork lets concurrent requests arrive in a random order.
type unevenNetwork struct {
	next http.RoundTripper
	// user is "tenant", who may access only the shop, "unlucky", whose optional reads fail, or "".
	user string
}

func (n unevenNetwork) RoundTrip(request *http.Request) (*http.Response, error) {
	time.Sleep(1 + rand.N(time.Microsecond))
	request = request.Clone(request.Context())

	isOptional := func(resource string) bool { return strings.Contains(request.URL.Path, "/"+resource) }
	if n.user == "unlucky" && slices.ContainsFunc([]string{"namespaces", "nodes", "csi", "events", "volumeattachments"}, isOptional) {
		parsed, err := fakeapi.Parse(request)
		return parsed.Refuse(apierrors.NewBadRequest("cannot serve " + request.URL.Path)), err
	}
	if n.user == "tenant" {
		request.Header.Set("Impersonate-User", n.user)
	}
	return n.next.RoundTrip(request)
}
