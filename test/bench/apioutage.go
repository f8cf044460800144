package main

import (
	"context"
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
)

// playAPIDown stops the real API server for size seconds, and measures the time from its readiness to the next volume.
func playAPIDown(election bool) func(context.Context, *stage, int) error {
	return func(ctx context.Context, s *stage, size int) error {
		kubeconfig, err := s.directKubeconfig(ctx)
		if err != nil {
			return err
		}
		args := []string{"--kubeconfig=" + kubeconfig, fmt.Sprint("--leader-election=", election)}
		if err := s.warmUp(ctx, args...); err != nil {
			return err
		}
		s.cluster.StopAPIServer()
		end := time.Now().Add(time.Duration(size) * time.Second)
		if err := s.keepRunning(ctx, args, func() bool { return time.Now().After(end) }); err != nil {
			return err
		}
		if err := s.cluster.StartAPIServer(ctx); err != nil {
			return err
		}
		return s.noteRecovery(ctx, args)
	}
}

// playAPIStarting responds to all requests for size seconds as k3s does while it starts, and then measures the time to
// the next volume.
func playAPIStarting(election bool) func(context.Context, *stage, int) error {
	return func(ctx context.Context, s *stage, size int) error {
		args := []string{fmt.Sprint("--leader-election=", election)}
		if err := s.warmUp(ctx, args...); err != nil {
			return err
		}
		if _, err := s.program.quiet(ctx, s.world); err != nil {
			return err
		}
		endOutage := s.proxy.beginOutage(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","message":"starting","reason":"ServiceUnavailable","code":503}`)
		})
		end := time.Now().Add(time.Duration(size) * time.Second)
		if err := s.keepRunning(ctx, args, func() bool { return time.Now().After(end) }); err != nil {
			return err
		}
		endOutage()
		return s.noteRecovery(ctx, args)
	}
}

// noteRecovery measures the time to the first volume after an outage that has just ended.
func (s *stage) noteRecovery(ctx context.Context, args []string) error {
	back := time.Now()
	if err := s.submit(ctx, &tenant{namespace: "first-after", class: className, claims: 1}); err != nil {
		return err
	}
	// The watcher of the benchmark may be in client-go's backoff, so it would see the volume late.
	err := s.keepRunning(ctx, args, func() bool {
		pvs, err := s.cluster.Client().CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
		return err == nil && len(pvs.Items) > 1
	})
	s.note("first volume after, s", time.Since(back).Seconds())
	return err
}

// directKubeconfig bypasses the proxy, so that connections are refused. It is for a service account, because an API server
// that is starting denies requests until it has read the RBAC rules.
func (s *stage) directKubeconfig(ctx context.Context) (string, error) {
	client, name := s.cluster.Client(), metav1.ObjectMeta{Name: "direct"}
	if _, err := client.CoreV1().ServiceAccounts(namespace).Create(ctx, &corev1.ServiceAccount{ObjectMeta: name}, metav1.CreateOptions{}); err != nil {
		return "", err
	}
	if _, err := client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: name.Name}},
	}, metav1.CreateOptions{}); err != nil {
		return "", err
	}
	return s.cluster.ServiceAccountKubeconfig(ctx, namespace, name.Name)
}

// keepRunning waits until done returns true. Like a kubelet, but without its backoff, it restarts a program that has exited.
func (s *stage) keepRunning(ctx context.Context, args []string, done func() bool) error {
	return wait.PollUntilContextCancel(ctx, quietTick, true, func(context.Context) (bool, error) {
		if !s.program[0].process.Running() {
			return false, s.startUnready(args...)
		}
		return done(), nil
	})
}

// playThrottled counts the requests during size seconds in which all of them get 429. A leader would lose its Lease and exit.
func playThrottled(ctx context.Context, s *stage, size int) error {
	if err := s.warmUp(ctx, "--leader-election=false"); err != nil {
		return err
	}
	if _, err := s.program.quiet(ctx, s.world); err != nil {
		return err
	}
	s.proxy.beginOutage(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "too many requests", http.StatusTooManyRequests)
	})
	err := sleep(ctx, time.Duration(size)*time.Second)
	s.note("requests", float64(s.proxy.rejected.Load()))
	return err
}
