import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import raftsched.v1.CancelJobRequest;
import raftsched.v1.CreateJobRequest;
import raftsched.v1.Cron;
import raftsched.v1.Job;
import raftsched.v1.JobServiceGrpc;

/** Registers a job through the first node of RAFTSCHED_NODES, reads the reason of an error, and cancels the job. */
public final class Example {
  public static void main(String[] arguments) throws InvalidProtocolBufferException {
    var address = System.getenv().getOrDefault("RAFTSCHED_NODES", "127.0.0.1:7101").strip().split("[\\s,]+")[0];
    var channel = Grpc.newChannelBuilder(address, InsecureChannelCredentials.create()).build();
    try {
      var jobs = JobServiceGrpc.newBlockingStub(channel).withDeadlineAfter(30, TimeUnit.SECONDS);
      var report =
          Job.newBuilder()
              .setName("nightly-report")
              .setHandler("reports.nightly")
              .setPayload(ByteString.copyFromUtf8("sales"))
              .setCron(Cron.newBuilder().setExpression("0 2 * * *").setTimeZone("Europe/Berlin"));

      // Requests with the same request id create only one job, however often they are sent.
      var request = CreateJobRequest.newBuilder().setJob(report).setRequestId(UUID.randomUUID().toString());
      var job = jobs.createJob(request.build()).getJob();
      System.out.println("created: " + job.getState());

      try {
        jobs.createJob(request.setRequestId(UUID.randomUUID().toString()).build());
      } catch (StatusRuntimeException error) {
        System.out.println("refused: " + reasonOf(error));
      }

      var cancelled = jobs.cancelJob(CancelJobRequest.newBuilder().setId(job.getId()).build()).getJob();
      System.out.println("cancelled: " + cancelled.getState());
    } finally {
      channel.shutdownNow();
    }
  }

  /** Returns the error's reason, as listed in docs/errors.md, or the name of its gRPC status code if it has none. */
  private static String reasonOf(StatusRuntimeException error) throws InvalidProtocolBufferException {
    for (var detail : StatusProto.fromThrowable(error).getDetailsList()) {
      if (detail.is(ErrorInfo.class)) {
        return detail.unpack(ErrorInfo.class).getReason();
      }
    }
    return error.getStatus().getCode().name();
  }
}
