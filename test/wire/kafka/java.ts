/**
 * KAFKA_JAVA_CLASSPATH must name the jars of the Java client, Kafka Streams and their dependencies, which are too large a download
 * for CI. docs/internals/testing.md says where to get them.
 */
import { join } from 'node:path'
import { missing } from './programs.ts'

const classpath = process.env.KAFKA_JAVA_CLASSPATH

/** The reason to skip a test, or false. */
export const noJava =
  classpath === undefined ? 'KAFKA_JAVA_CLASSPATH is not set' : await missing('javac', '-version')

export function javaArguments(file: string, args: readonly string[]): string[] {
  return ['-XX:TieredStopAtLevel=1', '-cp', classpath!, join(import.meta.dirname, 'java', file), ...args]
}
