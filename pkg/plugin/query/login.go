package query

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// This file keeps a credential plugin from holding up a command. client-go runs such a plugin without a
// context, and starts it again for each request if it fails, or if the API server refuses its credentials.

const (
	// loginAttempts is how often a failing plugin is started in a row.
	loginAttempts = 2
	// loginPause is how long requests then fail without it. A command that polls tries again afterward.
	loginPause = 10 * time.Second
)

// login lets one request at a time get its credentials.
type login struct {
	// renewals limits how often a refusal by the API server starts the plugin.
	renewals *rate.Limiter

	// turn has an element while a request is between around and after. That request owns the fields below.
	turn     chan struct{}
	failures int
	failedAt time.Time
	err      error
}

func newLogin() *login {
	return &login{renewals: rate.NewLimiter(rate.Every(loginPause), loginAttempts), turn: make(chan struct{}, 1)}
}

// refusalError carries a response with the status 401 past client-go's authentication, which would start the plugin.
type refusalError struct{ response *http.Response }

func (e refusalError) Error() string { return e.response.Status }

// loggedInKey is the key of the function with which after ends the turn of a request.
type loggedInKey struct{}

// around wraps the outside of client-go's authentication. It abandons a request whose context has ended,
// because nothing can stop a plugin that hangs.
func (l *login) around(next http.RoundTripper) http.RoundTripper {
	type result struct {
		response *http.Response
		err      error
	}
	return &wrapper{next: next, send: func(request *http.Request) (*http.Response, error) {
		ctx, done := request.Context(), make(chan result)
		go func() {
			response, err := l.send(next, request)
			select {
			case done <- result{response, err}:
			case <-ctx.Done():
				if err == nil {
					_ = response.Body.Close() // Nobody waits for it anymore.
				}
			}
		}()

		select {
		case r := <-done:
			return r.response, r.err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}}
}

// send waits for the turn of the request, and passes it on unless the plugin keeps failing.
func (l *login) send(next http.RoundTripper, request *http.Request) (*http.Response, error) {
	l.turn <- struct{}{}
	if err := l.err; l.failures >= loginAttempts && time.Since(l.failedAt) < loginPause {
		<-l.turn
		return nil, err
	}

	var ending sync.Once
	loggedIn := func() { ending.Do(func() { l.failures = 0; <-l.turn }) }
	response, err := next.RoundTrip(request.WithContext(context.WithValue(request.Context(), loggedInKey{}, loggedIn)))
	ending.Do(func() { // The request hasn't got past the plugin.
		l.failures, l.failedAt, l.err = l.failures+1, time.Now(), err
		<-l.turn
	})
	if refusal, ok := errors.AsType[refusalError](err); ok {
		return refusal.response, nil
	}
	return response, err
}

// after wraps the inside of client-go's authentication. It must be used together with around.
func (l *login) after(next http.RoundTripper) http.RoundTripper {
	return &wrapper{next: next, send: func(request *http.Request) (*http.Response, error) {
		if loggedIn, ok := request.Context().Value(loggedInKey{}).(func()); ok {
			loggedIn()
		}
		response, err := next.RoundTrip(request)
		if err == nil && response.StatusCode == http.StatusUnauthorized && !l.renewals.Allow() {
			return nil, refusalError{response}
		}
		return response, err
	}}
}
