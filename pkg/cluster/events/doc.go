// Package events records Kubernetes events and writes them to the API server. Controllers pass
// their events to a Recorder, which drops repeated ones if --quiet-events is set. A Writer queues
// and sends them, so that no caller waits for the API server.
package events
