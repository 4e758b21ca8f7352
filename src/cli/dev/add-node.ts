import { RoundhouseError } from '../../errors.ts'
import { outputOption } from '../core/connection.ts'
import { isJson, printAnswer } from '../core/print.ts'
import { exitCodes, type Verb } from '../core/shell.ts'
import { ask, socketPath } from './socket.ts'
import { dataOption } from './start.ts'

export const devAddNodeVerb: Verb = {
  path: ['dev', 'add-node'],
  summary: 'Add a node to the cluster of a running npm start',
  group: 'node',
  options: { ...dataOption, ...outputOption },
  examples: [
    ['dev add-node', 'returns when the node is a member; "rebalance --watch" shows it taking its share'],
  ],
  async run(input, shell) {
    const dataDir = String(input.options.data ?? dataOption.data!.fallback)
    const answer = await ask(
      socketPath(dataDir),
      { kind: 'add-node' },
      text => {
        if (!isJson(input)) shell.stdout.write(`${text}\n`)
      },
      shell.signal,
    )
    if (answer === null) {
      throw new RoundhouseError('UNREACHABLE', {
        address: `a cluster in ${dataDir}/`,
        why: 'no "npm start" runs on that directory; start one, or name its directory with --data',
      })
    }
    if (answer.kind !== 'added')
      throw new Error(answer.kind === 'failed' ? answer.why : `not understood: ${answer.kind}`)
    const { node, address, reach = '' } = answer
    const text = `${node} is a member at ${address}; "npx roundhouse rebalance --watch${reach}" shows it taking its share`
    printAnswer(input, shell, { node_id: node, address }, text)
    return exitCodes.done
  },
}
