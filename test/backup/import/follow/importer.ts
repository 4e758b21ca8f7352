/** `roundhouse import … --follow` as a real process, for tests and benchmarks. */
import { OwnProcess } from '../../../../src/tools/bench/own-process.ts'
import { eventually } from '../../../support/cluster-harness.ts'

export class Importer extends OwnProcess {
  constructor(program: readonly string[], node: string, ...args: readonly string[]) {
    const command = [...program, 'import', ...args, '--node', node]
    super({
      name: 'import',
      command,
      env: { PATH: process.env.PATH, TMPDIR: process.env.TMPDIR },
      isSupervised: false,
    })
  }

  /** Resolves once the output matches. Rejects if the process exits first. */
  async prints(pattern: RegExp, withinMs = 120_000): Promise<void> {
    await eventually(
      `the import prints ${pattern}`,
      withinMs,
      () => pattern.test(this.output) || !this.isRunning,
    ).catch(({ message }: Error) => {
      throw new Error(`${message}\n${this.lastLines()}`)
    })
    if (!pattern.test(this.output)) throw new Error(`the import has exited:\n${this.lastLines()}`)
  }

  /** Throws unless it exits with status 0. */
  async drain(signal: NodeJS.Signals = 'SIGINT'): Promise<void> {
    // The process handles signals once it prints anything.
    await this.prints(/^(copying|lagging|following)/m)
    const { code } = await this.kill(signal)
    if (code !== 0) throw new Error(`the import has exited with ${code}:\n${this.lastLines()}`)
  }
}
