import type { Call, CallReceiver } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'

/** Starts a call, without promises if the node can. If this throws, the receiver gets no outcome. */
export function startCall(service: Service, call: Call, receiver: CallReceiver): void {
  if (service.submit?.(call, receiver) === true) return
  const receive = receiver.receive.bind(receiver)
  service.execute(call).then(receive, receive)
}
