// Package events records events and writes them to the API server. Controllers give theirs to a Recorder, which drops
// repeated ones with --quiet-events. A Writer queues and sends them, so that no caller waits for the API server.
package events
