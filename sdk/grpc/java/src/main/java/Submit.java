import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.gson.Gson;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import com.google.rpc.BadRequest;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status.Code;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.Scanner;
import java.util.Set;
import postrider.v1.MessageParts;
import postrider.v1.SubmissionGrpc;
import postrider.v1.SubmissionGrpc.SubmissionBlockingStub;
import postrider.v1.SubmitRequest;
import postrider.v1.SubmitResponse;

/** Sends a receipt for each line "ORDER RECIPIENT" of the standard input. See sdk/grpc/README.md. */
public class Submit {
  static final int DEADLINE_SECONDS = 60;
  /** Postrider remembers an idempotency key for 24 hours. */
  static final Duration RETRY_FOR = Duration.ofHours(1);
  static final Set<Code> TEMPORARY = Set.of(Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.INTERNAL);
  /** The codes of a recipient that a retry does not change: accepted, malformed, suppressed. */
  static final Set<Integer> FINAL = Set.of(Code.OK.value(), Code.INVALID_ARGUMENT.value(), Code.FAILED_PRECONDITION.value());

  static ManagedChannel connect(String url) throws IOException {
    if (!url.startsWith("http://") && !url.startsWith("https://")) {
      throw new IllegalArgumentException("POSTRIDER_SERVER needs http:// or https://");
    }
    var server = URI.create(url);
    var tls = TlsChannelCredentials.newBuilder();
    if (System.getenv("POSTRIDER_CA_FILE") != null) {
      tls.trustManager(new File(System.getenv("POSTRIDER_CA_FILE")));
    }
    ChannelCredentials credentials = server.getScheme().equals("http") ? InsecureChannelCredentials.create() : tls.build();
    @SuppressWarnings("unchecked")
    Map<String, ?> serviceConfig = new Gson().fromJson(Files.readString(Path.of("../service_config.json")), Map.class);
    return Grpc.newChannelBuilder("dns:///" + server.getAuthority(), credentials)
        .defaultServiceConfig(serviceConfig)
        .keepAliveTime(10, SECONDS)
        .keepAliveTimeout(10, SECONDS)
        .build();
  }

  /** Returns the error's detail of this type. */
  static <T extends Message> Optional<T> detail(StatusRuntimeException error, Class<T> type) throws InvalidProtocolBufferException {
    for (var packed : StatusProto.fromThrowable(error).getDetailsList()) {
      if (packed.is(type)) {
        return Optional.of(packed.unpack(type));
      }
    }
    return Optional.empty();
  }

  /** Retries until the answer is final. The request must have an idempotency key. */
  static SubmitResponse submit(SubmissionBlockingStub stub, SubmitRequest request) throws IOException, InterruptedException {
    var end = Instant.now().plus(RETRY_FOR);
    for (long backoffMillis = 250; ; backoffMillis = Math.min(2 * backoffMillis, 30_000)) {
      long pauseMillis = backoffMillis;
      var cause = "a recipient has a temporary error";
      try {
        var response = stub.withDeadlineAfter(DEADLINE_SECONDS, SECONDS).submit(request);
        for (var one : response.getRecipientsList()) {
          var delay = one.getError().getRetryAfter();
          pauseMillis = Math.max(pauseMillis, Duration.ofSeconds(delay.getSeconds(), delay.getNanos()).toMillis());
        }
        var isFinal = response.getRecipientsList().stream().allMatch(one -> FINAL.contains(one.getError().getCode()));
        if (isFinal || Instant.now().plusMillis(pauseMillis).isAfter(end)) {
          return response;
        }
      } catch (StatusRuntimeException error) {
        var delay = detail(error, RetryInfo.class).map(RetryInfo::getRetryDelay);
        if (delay.isPresent()) {
          pauseMillis = Math.max(pauseMillis, Duration.ofSeconds(delay.get().getSeconds(), delay.get().getNanos()).toMillis());
        }
        var isTemporary = delay.isPresent() || TEMPORARY.contains(error.getStatus().getCode());
        if (!isTemporary || Instant.now().plusMillis(pauseMillis).isAfter(end)) {
          throw error;
        }
        cause = describe(error) + (error.getCause() == null ? "" : ": " + error.getCause());
      }
      System.err.println("retrying " + request.getIdempotencyKey() + ": " + cause);
      Thread.sleep((long) (pauseMillis * (1 + Math.random() / 2)));
    }
  }

  static String describe(StatusRuntimeException error) throws IOException {
    var reason = detail(error, ErrorInfo.class).map(ErrorInfo::getReason).orElse(error.getStatus().getCode().name());
    var violations = detail(error, BadRequest.class).orElse(BadRequest.getDefaultInstance()).getFieldViolationsList();
    var fields = violations.stream().map(BadRequest.FieldViolation::getField).toList();
    return reason + " " + fields + ": " + error.getStatus().getDescription();
  }

  public static void main(String[] args) throws IOException, InterruptedException {
    var channel = connect(System.getenv().getOrDefault("POSTRIDER_SERVER", "http://127.0.0.1:50051"));
    var metadata = new Metadata();
    metadata.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + System.getenv("POSTRIDER_API_KEY"));
    var stub = SubmissionGrpc.newBlockingStub(channel).withInterceptors(MetadataUtils.newAttachHeadersInterceptor(metadata));

    for (var input = new Scanner(System.in); input.hasNext(); ) {
      var order = input.next();
      var parts = MessageParts.newBuilder().setFrom("Shop <orders@shop.example>").setSubject("Your receipt").setText("Thank you for your order.");
      var request = SubmitRequest.newBuilder().setIdempotencyKey("receipt/" + order).addRecipients(input.next()).setParts(parts).build();
      try {
        var response = submit(stub, request);
        if (response.getRecipients(0).hasError()) {
          System.out.println(order + " refused: " + response.getRecipients(0).getError().getReason());
        } else {
          System.out.println(order + (response.getReplayed() ? " replayed " : " accepted ") + response.getMessageId());
        }
      } catch (StatusRuntimeException error) {
        System.out.println(order + " failed: " + describe(error));
      }
    }
    channel.shutdownNow();
  }
}
