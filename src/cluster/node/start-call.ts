import type { Call, CallReceiver } from './ports.ts'
import type { Service } from './service.ts'

/** Starts a call, without promises if the node can. If this throws, the receiver gets no outcome. */
export function startCall(
  service: Pick<Service, 'submit' | 'execute'>,
  call: Call,
  receiver: CallReceiver,
): void {
  if (service.submit?.(call, receiver) === true) return
  const receive = receiver.receive.bind(receiver)
  service.execute(call).then(receive, receive)
}
