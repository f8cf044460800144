package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
)

type failure func() (*http.Response, error)

func respond(code int, contentType, body string) (*http.Response, error) {
	return &http.Response{StatusCode: code, Header: http.Header{"Content-Type": {contentType}}, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func refused() (*http.Response, error) { return nil, syscall.ECONNREFUSED }

func fromLoadBalancer(code int) failure {
	return func() (*http.Response, error) { return respond(code, "text/html", "<h1>No healthy upstream</h1>") }
}

func fromAPIServer(code int) failure {
	return func() (*http.Response, error) {
		return respond(code, "application/json", fmt.Sprintf(`{"kind":"Status","apiVersion":"v1","status":"Failure","code":%d}`, code))
	}
}

var lists = map[string]string{
	"persistentvolumeclaims": `"apiVersion":"v1","kind":"PersistentVolumeClaimList"`,
	"persistentvolumes":      `"apiVersion":"v1","kind":"PersistentVolumeList"`,
	"storageclasses":         `"apiVersion":"storage.k8s.io/v1","kind":"StorageClassList"`,
	"nodes":                  `"apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadataList"`,
	"csinodes": `"apiVersion":"storage.k8s.io/v1","kind":"CSINodeList",` +
		`"items":[{"metadata":{"name":"n"},"spec":{"drivers":[{"name":"d","topologyKeys":["zone"]}]}}]`,
}

// server is the transport of real clients. While it is down, all requests fail in the same way.
type server struct {
	fail              failure
	down              atomic.Bool
	requests, watches atomic.Int32
	// fullLists counts the lists of PVCs, PVs and StorageClasses, without those of a single item.
	fullLists atomic.Int32
	// crashed ends the open watches.
	crashed chan struct{}
}

func (s *server) RoundTrip(r *http.Request) (*http.Response, error) {
	s.requests.Add(1)
	switch query := r.URL.Query(); {
	case s.down.Load():
		return s.fail()
	case query.Has("sendInitialEvents"):
		return fromAPIServer(http.StatusUnprocessableEntity)()
	case !query.Has("watch"):
		if query.Get("limit") != "1" && !strings.HasSuffix(r.URL.Path, "nodes") {
			s.fullLists.Add(1)
		}
		return respond(http.StatusOK, "application/json", `{"metadata":{"resourceVersion":"7"},`+lists[path.Base(r.URL.Path)]+"}")
	}
	response, err := respond(http.StatusOK, "application/json", "")
	body, events := io.Pipe()
	response.Body = body
	s.watches.Add(1)
	go func() {
		select {
		case <-s.crashed:
		case <-r.Context().Done():
		}
		s.watches.Add(-1)
		_ = events.Close()
	}()
	return response, err
}

func (s *server) crash() {
	s.down.Store(true)
	s.requests.Store(0)
	for range s.watches.Load() {
		s.crashed <- struct{}{}
	}
}

// start runs the informers of a sidecar until stop is called or the test ends.
func (s *server) start(t *testing.T, onNode bool) (informers *cluster.Informers, stop func()) {
	t.Helper()
	s.crashed = make(chan struct{})
	config := &rest.Config{Host: "http://api.test", Transport: s, QPS: -1}
	client := kubernetes.NewForConfigOrDie(config)
	informers, err := cluster.NewInformers(cluster.InformersConfig{Client: client, Driver: "d", FromWatchCache: onNode})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), klog.Logger{}))
	var running sync.WaitGroup
	running.Go(func() { informers.Run(ctx) })
	if !onNode {
		index, err := topologyinformer.New(topologyinformer.Config{Driver: "d", Client: client, Metadata: metadata.NewForConfigOrDie(config)})
		if err != nil {
			t.Fatal(err)
		}
		informers.Require("topology", index.HasSynced, index.LastError)
		running.Go(func() { index.Run(ctx) })
	}
	t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // A reflector does not interrupt its backoff.
	return informers, func() { cancel(); running.Wait() }
}

func TestInformersAreBackSoonAfterAnOutage(t *testing.T) {
	t.Parallel()
	const outage, longestPause, firstBackoff = 5 * time.Minute, 4 * time.Second, 1600 * time.Millisecond
	for name, fail := range map[string]failure{
		"refused": refused, "502": fromLoadBalancer(502), "503": fromLoadBalancer(503), "504": fromLoadBalancer(504),
		"503 with a Status object": fromAPIServer(503),
	} {
		for _, startsDuringIt := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s := &server{fail: fail}
				s.down.Store(startsDuringIt)
				informers, stop := s.start(t, false)
				defer stop()
				time.Sleep(time.Minute)
				s.crash()
				time.Sleep(outage)
				if perSecond := float64(s.requests.Load()) / outage.Seconds(); perSecond > 2 {
					t.Errorf("%s: %.1f requests a second", name, perSecond)
				}
				for _, missing := range informers.Missing() {
					if !strings.Contains(missing, "can be reached") {
						t.Errorf("%s: the error is not reported during the outage: %s", name, missing)
					}
				}
				s.down.Store(false)
				synctest.Sleep(longestPause + firstBackoff)
				if int(s.watches.Load()) != len(lists) || !informers.Synced() {
					t.Errorf("%s, started during the outage: %t; %d watches, missing %q", name, startsDuringIt, s.watches.Load(), informers.Missing())
				}
			})
		}
	}
}

func TestOnlyALongOutageCausesNewLists(t *testing.T) {
	t.Parallel()
	for outage, wantLists := range map[time.Duration]int32{2 * time.Second: 0, time.Minute: 3} {
		for _, onNode := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s := &server{fail: refused}
				_, stop := s.start(t, onNode)
				defer stop()
				time.Sleep(time.Minute)
				watches := s.watches.Load()

				for range 2 { // The second outage must not count from the beginning of the first.
					s.fullLists.Store(0)
					s.crash()
					time.Sleep(outage)
					s.down.Store(false)
					time.Sleep(3 * time.Minute)
					if s.fullLists.Load() != wantLists || s.watches.Load() != watches {
						t.Errorf("outage of %s, on a node: %t; %d lists and %d watches, want %d and %d",
							outage, onNode, s.fullLists.Load(), s.watches.Load(), wantLists, watches)
					}
				}
			})
		}
	}
}

func TestBackoffStaysForResponsesAndOnNodes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		fail   failure
		onNode bool
	}{
		"429":             {fail: fromAPIServer(429)},
		"504":             {fail: fromAPIServer(504)},
		"a proxy's 429":   {fail: fromLoadBalancer(429)},
		"node deployment": {fail: refused, onNode: true},
		"503 on a node":   {fail: fromAPIServer(503), onNode: true},
		"403 on a node":   {fail: fromAPIServer(403), onNode: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &server{fail: tc.fail}
			_, stop := s.start(t, tc.onNode)
			defer stop()
			time.Sleep(time.Minute)
			informers := s.watches.Load()
			s.crash()
			time.Sleep(50 * time.Second)
			// In that time client-go makes at most six attempts, each with a streaming list and a plain one.
			if requests := s.requests.Load(); requests == 0 || requests > 12*informers {
				t.Errorf("%s: %d requests of %d informers", name, requests, informers)
			}
		})
	}
}

func TestStopDuringAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &server{fail: refused}
		_, stop := s.start(t, false)
		time.Sleep(time.Minute)
		s.crash()
		synctest.Sleep(time.Minute)
		began, requests := time.Now(), s.requests.Load()
		stop()
		took := time.Since(began)
		if time.Sleep(time.Minute); took > 0 || s.requests.Load() != requests {
			t.Errorf("the stop took %s, and %d requests followed", took, s.requests.Load()-requests)
		}
	})
}

func TestInformersAreBackSoonAfterPermissionsReturn(t *testing.T) {
	t.Parallel()
	// A running informer fails twice: when it resumes its watch, and when it lists.
	const longestPause, secondBackoff = 4 * time.Second, 3200 * time.Millisecond
	for _, code := range []int{http.StatusUnauthorized, http.StatusForbidden} {
		for _, startsWithout := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s := &server{fail: fromAPIServer(code)}
				s.down.Store(startsWithout)
				informers, stop := s.start(t, false)
				defer stop()
				time.Sleep(10 * time.Second)
				s.crash()
				time.Sleep(70 * time.Second)
				if startsWithout && informers.Refused() == nil {
					t.Errorf("%d: the denial is not reported", code)
				}
				s.down.Store(false)
				synctest.Sleep(longestPause + secondBackoff)
				if int(s.watches.Load()) != len(lists) || !informers.Synced() {
					t.Errorf("%d, denied from the start: %t; %d watches, missing %q", code, startsWithout, s.watches.Load(), informers.Missing())
				}
			})
		}
	}
}

func TestProbesSlowDownAfterSixtyDenials(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		denials, last := 0, time.Now()
		cluster.AwaitAccess(t.Context(), errForbidden, func(context.Context, metav1.ListOptions) (runtime.Object, error) {
			shortest, longest := 250*time.Millisecond, 4*time.Second
			if denials >= 60 {
				shortest, longest = 30*time.Second, time.Minute
			}
			if pause := time.Since(last); pause < shortest || pause > longest {
				t.Errorf("the pause after %d denials is %s, want %s to %s", denials, pause, shortest, longest)
			}
			last = time.Now()
			if denials == 70 {
				return &metav1.List{}, nil
			}
			return nil, errForbidden
		}, func(error) { denials++ })
		if denials != 70 {
			t.Errorf("the wait ended after %d denials, want 70", denials)
		}
	})
}

var errForbidden = apierrors.NewForbidden(storagev1.Resource("volumeattachments"), "", errors.New("no rule"))

// startWithoutProbes starts informers, and checks that they do not probe the API server in their first minute.
func startWithoutProbes(t *testing.T, client *fake.Clientset, config cluster.InformersConfig) *cluster.Informers {
	t.Helper()
	config.Client, config.Driver = client, "d"
	informers, err := cluster.NewInformers(config)
	if err != nil {
		t.Fatal(err)
	}
	go informers.Run(klog.NewContext(t.Context(), klog.Logger{}))
	time.Sleep(time.Minute)
	for _, action := range client.Actions() {
		if list, ok := action.(clienttesting.ListActionImpl); ok && list.ListOptions.Limit == 1 {
			t.Fatalf("%s are probed", list.Resource.Resource)
		}
	}
	return informers
}

func TestOptionalCacheDoesNotProbeForPermissions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		client.PrependReactor("list", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errForbidden })
		if informers := startWithoutProbes(t, client, cluster.InformersConfig{OptionalAttachments: true}); !informers.Synced() {
			t.Errorf("missing %q", informers.Missing())
		}
	})
}

// If the cache missed a VolumeAttachment, an attached volume could be deleted.
func TestCacheThatMayNotWatchKeepsListing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		client.PrependWatchReactor("volumeattachments", clienttesting.DefaultWatchReactor(nil, errForbidden))
		var attached atomic.Bool
		client.PrependReactor("list", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
			list := &storagev1.VolumeAttachmentList{} // Without a resource version, only a probe lists a single item.
			if attached.Load() {
				source := storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pv")}
				list.Items = []storagev1.VolumeAttachment{{Name: "a", Spec: storagev1.VolumeAttachmentSpec{Source: source}}}
			}
			return true, list, nil
		})
		informers := startWithoutProbes(t, client, cluster.InformersConfig{Attachments: true})
		attached.Store(true)
		synctest.Sleep(time.Minute)
		if len(informers.AttachmentsOf("pv")) != 1 {
			t.Error("the cache lacks the new VolumeAttachment")
		}
	})
}
