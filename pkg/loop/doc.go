// Package loop runs a reconcile function for the keys of a workqueue, with per-key backoff, panic recovery and graceful
// shutdown. With Config.Flow and ObserveCall it shares the workers fairly among classes and namespaces, and retries
// failed keys early when their backend has recovered.
package loop
