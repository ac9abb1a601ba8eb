// A stand-in for a chat model, so that you don't need an API key. It repeats the last message.
import { SimpleChatModel } from '@langchain/core/language_models/chat_models';
import type { BaseMessage } from '@langchain/core/messages';

class EchoModel extends SimpleChatModel {
  _llmType(): string {
    return 'echo';
  }

  async _call(messages: BaseMessage[]): Promise<string> {
    const reply = `OK: ${messages.at(-1)!.text}`;
    return reply;
  }
}

export const model = new EchoModel({});
