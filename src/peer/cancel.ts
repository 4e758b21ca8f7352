/**
 * Cancels a call outside of any other call's callback. Such a callback may run while nghttp2 is reading a RST_STREAM on
 * the same connection, and sending a RST_STREAM at that point makes it write forever: the event loop hangs and memory
 * grows by gigabytes per second (nodejs/node#52952). This can happen when a suspended process resumes on a connection
 * whose streams the peer has reset.
 */
export function cancelSoon(call: { cancel(): void }): void {
  setImmediate(() => call.cancel())
}
